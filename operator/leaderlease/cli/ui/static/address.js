// Remembers the secret path of the page, and leads bookmarks and the tabs of an earlier start to it.
// Unlike a cookie, the storage belongs to one port.

const KEY = "path";

function follow() {
  const path = localStorage.getItem(KEY);
  if (/^\/[0-9a-f]+\/$/.test(path) && path !== location.pathname) location.replace(path + location.hash);
}

window.addEventListener("storage", follow);
if (document.getElementById("refusal")) follow();
else localStorage.setItem(KEY, location.pathname);
