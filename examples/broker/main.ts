// One node of the broker. It publishes a message a second, and prints those of all nodes.
// README.md has the commands.

import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { isKommanderError, openNode } from 'kommander';
import { consume, offsets, publish } from './broker.ts';

const members = { a: '127.0.0.1:8181', b: '127.0.0.1:8182', c: '127.0.0.1:8183' };
const topic = 'orders';

const { positionals, values: flags } = parseArgs({
  allowPositionals: true,
  options: { listen: { type: 'string' }, replaces: { type: 'string' } },
});
const [nodeId = 'a'] = positionals;
const { listen, replaces } = flags;
const stop = new AbortController();
const { signal } = stop;
for (const name of ['SIGINT', 'SIGTERM']) process.once(name, () => stop.abort());

await using node = await openNode({
  nodeId,
  ...(listen === undefined ? { members } : { listen, join: Object.values(members) }),
  data: `.kommander/broker/${nodeId}`,
  machines: { offsets },
});
await repeatUntilDone(() => node.waitForReady({ signal }));
if (replaces !== undefined)
  await repeatUntilDone(() => node.setMembers({ [replaces]: 'removed' }, { signal }));
// A new machine continues where the consumer of the old one has stopped.
const subscription = { topic, name: replaces ?? nodeId, signal };
const print = (text: string): void => console.log(`${nodeId} got ${text}`);
await Promise.all([
  repeatUntilDone(() => consume(node, subscription, print)),
  repeatUntilDone(publishOrders),
]);

async function publishOrders(): Promise<void> {
  while (!signal.aborted) {
    const order = `order ${crypto.randomUUID().slice(0, 8)}`;
    await publish(node, topic, order);
    const leader = node.leaderOf(node.partitionNamed(topic) ?? 0);
    console.log(`${nodeId} published ${order}, and ${leader} leads`);
    await sleep(1_000);
  }
}

/** Outlasts a time without a majority. */
async function repeatUntilDone(work: () => Promise<unknown>): Promise<void> {
  while (!signal.aborted) {
    try {
      await work();
      return;
    } catch (error) {
      if (signal.aborted) return;
      if (!isKommanderError(error) || !(error.retryable || error.mayHaveCommitted)) throw error;
      console.log(`${nodeId} waits: ${error.message}`);
      await sleep(1_000);
    }
  }
}
