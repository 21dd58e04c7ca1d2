/** Requests a URL at the rate per second that was last written to its standard input, each time on a new connection. Prints a line for each. */
import { get } from "node:http";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";

const TIMEOUT_MS = 30_000;

function send(): void {
  const fail = (error: Error): void => console.log(`failed at ${new Date().toISOString()}: ${error.message}`);
  get(process.argv[2]!, { agent: false, signal: AbortSignal.timeout(TIMEOUT_MS) }, (response) => {
    if (response.statusCode === 200) text(response).then((body) => console.log(body.trim()), fail);
    else fail(new Error(`status ${response.resume().statusCode}`));
  }).on("error", fail);
}

let timer: NodeJS.Timeout | undefined;
for await (const rate of createInterface(process.stdin)) {
  clearInterval(timer);
  // A busy machine delays the timer, so each tick sends all the requests that are due.
  let dueMs = performance.now();
  timer = setInterval(() => {
    for (; dueMs <= performance.now(); dueMs += 1_000 / Number(rate)) send();
  }, 50);
}
clearInterval(timer);
