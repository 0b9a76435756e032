// Holds a lock for twelve seconds over the gRPC API, by the rules in docs/reference/grpc.md.
//
// Start `quorate proxy`, and set QUORATE_PROXY and QUORATE_PROXY_SECRET as that page shows. Copy this file and
// router/languages/proto/quorate/v1/quorate_generated.proto into one directory, and run there:
//
//     npm install @grpc/grpc-js @grpc/proto-loader
//     node hold_lock.js

const { once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");
const grpc = require("@grpc/grpc-js");
const file = require("@grpc/proto-loader").loadSync("quorate_generated.proto", { longs: String, defaults: true });

const api = grpc.loadPackageDefinition(file).quorate.v1;
const service = (name) => new api[name](process.env.QUORATE_PROXY, grpc.credentials.createInsecure());
const secret = new grpc.Metadata();
secret.set("authorization", `Bearer ${process.env.QUORATE_PROXY_SECRET}`);
const clock = () => Math.floor(performance.now() * 1000);
const until = new Map();
const isValid = (held) => clock() < until.get(held);

async function main() {
  const pings = service("SessionService").open(secret);
  const ping = () => pings.write({ clock: clock(), held: [...until.keys()].filter(isValid) });
  pings.on("data", ({ held, heldUntil }) => held.forEach((id, at) => isValid(id) && until.set(id, +heldUntil[at])));
  const timer = setInterval(ping, 1000);
  ping();
  const [{ session }] = await once(pings, "data");

  const acquire = service("LockService").acquire(secret);
  acquire.end({ target: { session, name: "report" } });
  const [{ result: grant }] = await once(acquire, "data");
  until.set(grant.held, +grant.until);
  for (let step = 0; step < 12; step++) {
    if (!isValid(grant.held)) throw new Error("the lock is lost");
    console.log("working with the token", grant.token);
    await sleep(1000);
  }

  until.delete(grant.held);
  service("GrantService").release({ target: { session, held: grant.held } }, secret, (error, response) => {
    console.log("released:", error ?? response.result);
    clearInterval(timer);
    pings.end({ close: true });
  });
}
main();
