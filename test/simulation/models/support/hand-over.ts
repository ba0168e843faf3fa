// The graceful stop in the model of subscriptions: a node closes while its handler runs. Another
// node must go on long before the claim would run out, and must not repeat that event.

import { oneOf } from '../../../../src/testing/simulation/plan/options.ts';
import type { Counts } from '../subscriptions.ts';
import { type ModelProcess, type ModelRun, within } from './model.ts';
import { answerOf } from './model-run.ts';

const leaseMs = 120_000;
const handlerMs = 500;

export async function checkHandOver(
  run: ModelRun<'handedOver'>,
  service: Counts,
  processes: readonly ModelProcess[],
): Promise<void> {
  const closing = oneOf(run.random, processes);
  const other = processes.find((process) => process !== closing);
  if (other === undefined) return;
  const key = 'handed over';
  const seen: string[] = [];
  const ending = new AbortController();
  function consume(process: ModelProcess): Promise<unknown> {
    const { node } = process;
    const options = { consumer: 'deployed', from: 'now', leaseMs, signal: ending.signal } as const;
    return answerOf(() =>
      node.consume(
        service,
        async ({ event }) => {
          if (event.key !== key) return;
          seen.push(`${event.data} on ${node.nodeId}`);
          await process.sleep(handlerMs);
        },
        options,
      ),
    );
  }
  async function until(isDone: () => boolean): Promise<boolean> {
    const endMs = run.nowMs() + leaseMs / 4;
    while (!isDone() && run.nowMs() < endMs) await run.sleep(20);
    return isDone();
  }
  const { node } = closing;
  void within(closing, () => consume(closing));
  await run.sleep(2_000);
  // This emits two events.
  await within(closing, () => answerOf(() => node.service(service).add({ key, serial: 1 })));
  if (await until(() => seen.length > 0)) {
    const [first] = seen;
    await within(closing, () => node.close());
    closing.restart(0);
    const next = within(other, () => consume(other));
    await until(() => seen.length > 1);
    const expected = [first, `2 on ${other.node.nodeId}`];
    const rule = 'A node that closes hands its consumers over';
    run.check(seen.join() === expected.join(), rule, () => seen.join());
    run.count('handedOver');
    other.clock.input(() => ending.abort());
    await next;
  } else closing.clock.input(() => ending.abort());
}
