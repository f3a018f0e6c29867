// Works only while its pod leads. Install the library as in docs/libraries.md, then: node app.mjs
import { setTimeout as sleep } from "node:timers/promises";
import { whileLeader } from "leaderlease";

const shutdown = new AbortController();
for (const name of ["SIGTERM", "SIGINT"]) process.once(name, () => shutdown.abort());

async function work({ term, signal, check }) {
  while (true) {
    check(300);
    console.log("working in term", term);
    await sleep(200, null, { signal });
  }
}

await whileLeader(work, { signal: shutdown.signal });
