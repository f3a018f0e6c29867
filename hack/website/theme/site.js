// Makes the theme's search understand questions. The theme takes each word as a prefix, so "a" and "do" would match
// almost every page, and "changing" would miss "change". It would also read a flag as "without this word".

const QUERY = 2; // the type of the theme's message to its search worker
const STOP_WORDS = new Set(`
  a about after all am an and any are as at be been but by can could did do does doesn't don't for from get had has have
  how i if in into is isn't it it's its just me my no not of on one or our should so some than that the their them then
  there these they this to us use using vs was we were what what's when where which while who why will with would you
  your
`.trim().split(/\s+/));
const WHOLE = /^(?:[a-z]{1,3}|\d+|leader|lease|leaderlease)$/i; // as prefixes, these match many unrelated names
const AROUND = /^--(?=\w)|^LeaderLease(?=[A-Z])|[?,.!:]+$/g; // of a flag, an alert or a sentence
const ENDING = /(?<=^[A-Za-z][a-z]{3,})(?:ing|ed|ies|es|ly|(?<!s)s|e|y)$/;

function term(word, _, words) {
  const isBeingTyped = words.length === 1 && word.length <= 3;
  return WHOLE.test(word) && !isBeingTyped ? `${word}^1` : word.replace(ENDING, ""); // a weight turns the prefix off
}

function keywords(query) {
  const words = query.replaceAll("’", "'").split(/\s+/).map((word) => word.replace(AROUND, ""));
  const kept = words.filter((word) => word && !STOP_WORDS.has(word.toLowerCase()));
  return kept.length ? kept.map(term).join(" ") : query;
}

// The theme has no setting for this. Changing the message leaves the reader's text in the search box as it is.
const { postMessage } = Worker.prototype;
Worker.prototype.postMessage = function (message, ...rest) {
  const changed = message?.type === QUERY ? { ...message, data: keywords(message.data) } : message;
  postMessage.call(this, changed, ...rest);
};
