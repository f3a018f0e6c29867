// The program of bench/libraries for Node.js.
import { once } from "node:events";
import { request } from "node:http";
import { json } from "node:stream/consumers";
import { eachShard, whileLeader, withLock } from "leaderlease";

const [use, name, count] = process.argv.slice(2);

async function post(path, body) {
  const sent = request(process.env.LEADERLEASE_URL + path, { method: "POST" }).end(JSON.stringify(body));
  const [response] = await once(sent, "response");
  return (await json(response)).id;
}

async function work({ signal }) {
  console.log("start");
  await once(signal, "abort");
}

const logger = { info() {}, warn: console.warn, error: console.error };
if (use === "leader") await whileLeader(work, { logger });
else if (use === "shards") await eachShard(name, work, { logger });
else {
  for (let done = 0; done < count; done++) {
    const began = performance.now();
    await withLock(name, () => {});
    const between = performance.now();
    await post(`/v1/locks/${await post("/v1/locks", { name })}/release`);
    console.log(`${between - began} ${performance.now() - between}`);
  }
}
