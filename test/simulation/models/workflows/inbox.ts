// A loop that races signals against a timer, in the ways in which people write one. The data of
// `add` is the number of the signal, and that of `end` is minus its number, less 1.

import { unreachable } from '../../../../src/base/assert.ts';
import { isKommanderError } from '../../../../src/index.ts';
import type { Flow } from '../../../../src/workflows/index.ts';
import type { InboxPart, Wrapping } from './programs.ts';
import type { WorkerProcess } from './worker-process.ts';

/** The turns after which the loop gives up, and how long each waits. */
const inboxLimits = { turnCount: 6, waitMs: 150 } as const;

/** @returns the numbers of the signals, in the order in which the function has got them */
export async function readInbox(
  flow: Flow,
  worker: WorkerProcess,
  { style, wrappings, reminds, pauses, isFirstPlain }: InboxPart,
): Promise<number[]> {
  if (style === 'any') return await readAny(flow, worker, pauses);
  const { turnCount, waitMs } = inboxLimits;
  const options = style === 'timeout' ? { timeout: waitMs } : {};
  const remind = async (turn: number): Promise<undefined> => {
    await flow.sleep(`timer ${turn}`, waitMs / 2);
    await flow.step(`remind ${turn}`, () => worker.sleep(waitMs / 2));
  };
  const timer = (turn: number) => (reminds ? remind(turn) : flow.sleep(`timer ${turn}`, waitMs));
  const numbers: number[] = [];
  let add: Promise<number> | undefined;
  let end: Promise<number> | undefined;
  for (let turn = 0; turn < turnCount; turn++) {
    const name = isFirstPlain && turn === 0 ? 'add' : `add ${turn}`;
    if (style !== 'keptBoth') add = undefined;
    if (style === 'newWaits') end = undefined;
    add ??= wrap(flow, wrappings.add, () => flow.waitFor(name, { signal: 'add', ...options }));
    end ??= wrap(flow, wrappings.end, () => flow.waitFor(`end ${turn}`, { signal: 'end' }));
    const timers = style === 'timeout' ? [] : [wrap(flow, wrappings.timer, () => timer(turn))];
    const data = await Promise.race([add, end, ...timers]).catch((error: unknown) => {
      if (!isKommanderError(error, 'WAIT_TIMEOUT')) throw error;
    });
    if (typeof data === 'number') {
      if (data < 0) return [...numbers, -data - 1];
      numbers.push(data);
      add = undefined;
      if (data % 2 === 0) await note(flow, worker, turn);
    }
    if (pauses) await flow.sleep(`pause ${turn}`, waitMs);
  }
  return numbers;
}

async function readAny(flow: Flow, worker: WorkerProcess, pauses: boolean): Promise<number[]> {
  const { turnCount, waitMs } = inboxLimits;
  const numbers: number[] = [];
  for (let turn = 0; turn < turnCount; turn++) {
    const got = await flow.waitForAny<{ add: number; end: number }>(
      `turn ${turn}`,
      ['end', 'add'],
      {
        timeout: waitMs,
      },
    );
    if (got?.signal === 'end') return [...numbers, -got.data - 1];
    if (got !== undefined) numbers.push(got.data);
    if (got && got.data % 2 === 0) await note(flow, worker, turn);
    if (pauses) await flow.sleep(`pause ${turn}`, waitMs);
  }
  return numbers;
}

/** It has an undo, so that only the signals themselves stand in the way of a retry. */
function note(flow: Flow, worker: WorkerProcess, turn: number): Promise<void> {
  return flow.step(`note ${turn}`, () => worker.sleep(100), { undo() {} });
}

function wrap<Value>(flow: Flow, wrapping: Wrapping, begin: () => Promise<Value>): Promise<Value> {
  switch (wrapping) {
    case 'none':
      return begin();
    case 'then':
      return begin().then((value) => value);
    case 'awaited':
      return (async () => await begin())();
    case 'returned':
      return (async () => begin())();
    case 'nested':
      return (async () => await wrap(flow, 'awaited', begin).finally(() => {}))();
    case 'raced':
      return (async () => await Promise.race([begin(), new Promise<never>(() => {})]))();
    case 'mapped':
      return flow.map([begin], (each) => each()).then(([value]) => value as Value);
    default:
      return unreachable(wrapping);
  }
}
