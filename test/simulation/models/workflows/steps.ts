// The work of generated steps and of their undos: requests to another system, which take time and
// may fail or hang. The worker may be paused or die between a request and its answer.

import { isKommanderError } from '../../../../src/index.ts';
import type { StepContext } from '../../../../src/workflows/index.ts';
import { checkBeginning, effectWith, enter, priceIn, receiptOf, undo } from './ledger.ts';
import {
  type Effect,
  expect,
  keyOf,
  lastingRules,
  type Member,
  type Order,
  type Receipt,
  type Scene,
  tell,
} from './orders.ts';
import { lastVersion, type StepPart } from './programs.ts';
import { leaseMs, type WorkerProcess } from './worker-process.ts';

/** One execution of a function on one worker. */
export interface Place {
  readonly scene: Scene;
  readonly worker: WorkerProcess;
  readonly order: Order;
  readonly member: Member;
  returnedMs?: number;
}

/** A step, and what its function has asked for it on. */
type Asked = StepPart & Pick<Effect, 'reliesOn'>;

/** Every error that the model causes has this text. */
export const planted = 'PLANTED';

/** Milliseconds within which a function that has returned has its steps aborted. */
const abortMsMax = 50;

/** An instance of a class is not data, so a run cannot store it. */
class Response {}

export async function attemptStep(
  place: Place,
  part: Asked,
  context: StepContext,
): Promise<Receipt> {
  const { scene, worker, order, member } = place;
  const { name } = part;
  const { signal, idempotencyKey: key } = context;
  await worker.turn();
  noteBeginning(place, part, context);
  const sinceMs = scene.run.nowMs();
  const attempt = { order, member, name, sinceMs, signal, returnedMs: () => place.returnedMs };
  worker.attempts.add(attempt);
  const noteAbort = (): void => {
    if (isKommanderError(signal.reason, 'ABORTED') && place.returnedMs !== undefined)
      order.abandoned.add(key);
  };
  noteAbort();
  signal.addEventListener('abort', noteAbort);
  const who = `${member.path}${name} on ${worker.name}`;
  try {
    const receipt = await request(place, part, { key, signal });
    if (signal.aborted) scene.run.count('lateResults');
    tell(scene, order, `${who} returns${signal.aborted ? ' after its abort' : ''}`);
    return receipt;
  } catch (error) {
    tell(scene, order, `${who} throws: ${(error as Error).message}`);
    throw error;
  } finally {
    worker.attempts.delete(attempt);
    const { returnedMs = Infinity } = place;
    const hasOutlasted = sinceMs < returnedMs && returnedMs + abortMsMax < scene.run.nowMs();
    if (hasOutlasted && !signal.aborted) member.heldBy = name;
  }
}

function noteBeginning(place: Place, { name, undo }: StepPart, context: StepContext): void {
  const { scene, worker, order, member } = place;
  const { idempotencyKey: key, attempt } = context;
  tell(
    scene,
    order,
    `${member.path}${name} begins on ${worker.name}: attempt ${attempt}, key ${key.slice(0, 6)}`,
  );
  const firstKey = order.keys.get(member.path + name) ?? key;
  order.keys.set(member.path + name, firstKey);
  expect(scene, order, lastingRules.oneKey, {
    holds: firstKey === key || order.isRetried,
    what: `${member.path}${name} has had the key ${firstKey.slice(0, 6)}`,
  });
  if (effectWith(order, key) !== undefined) scene.run.count('repeated');
  else if (undo !== undefined && !context.signal.aborted && !worker.wasHeld)
    checkBeginning(scene, order, member, name);
  const isRepeated = worker.begun.has(`${key} ${attempt}`) && !order.isRetried;
  worker.begun.add(`${key} ${attempt}`);
  if (isRepeated) scene.run.count('repeatedHere');
  expect(scene, order, 'A worker that repeats an attempt has reported why', {
    holds: !isRepeated || worker.reported.has(keyOf(member)),
    what: `${worker.name} repeats ${name}, and onError has heard nothing of the run`,
  });
}

async function request(
  place: Place,
  part: Asked,
  { key, signal }: { readonly key: string; readonly signal: AbortSignal },
): Promise<Receipt> {
  const { scene, worker, order, member } = place;
  const { random } = worker;
  const { name, reliesOn } = part;
  const manner = order.isRepaired && part.manner !== 'slow' ? 'sound' : part.manner;
  const wait = async (ms: number): Promise<void> => {
    await worker.sleep(ms);
    if (part.heedsSignal) signal.throwIfAborted();
  };
  await wait(random.below(manner === 'slow' ? 400 : 20));
  if (manner === 'hangs') scene.run.count('hung');
  while (manner === 'hangs' && !order.isRepaired && !scene.isReleased) await wait(250);
  if (manner === 'down' || (manner === 'flaky' && random.below(3) === 0)) throw new Error(planted);
  const known = effectWith(order, key);
  const [amount, hasUndo] = [priceIn(worker.version), part.undo !== undefined];
  const isReliable = part.manner === 'sound' && part.undo === 'sound' && !part.timeoutMs;
  const effect =
    known ?? enter(scene, order, { name, amount, hasUndo, isReliable, member, key, reliesOn });
  if (manner === 'blocks' && known === undefined && !scene.run.isOver) {
    scene.run.count('blocked');
    worker.pause(leaseMs + random.below(leaseMs));
  }
  await wait(random.below(manner === 'slow' ? 400 : 20));
  if (manner === 'flaky' && known === undefined && random.below(4) === 0) {
    effect.isDenied = true;
    throw new Error(planted);
  }
  if (manner !== 'unstorable' || worker.version === lastVersion) return receiptOf(effect);
  scene.run.count('unstorable');
  return Object.assign(new Response(), receiptOf(effect));
}

export async function attemptUndo(
  { scene, worker, order }: Place,
  part: StepPart,
  receipt: Receipt,
  { idempotencyKey }: StepContext,
): Promise<void> {
  const { random } = worker;
  await worker.sleep(random.below(random.below(8) === 0 ? 250 : 20));
  const fails = part.undo === 'down' || (part.undo === 'flaky' && random.below(2) === 0);
  if (fails && !order.isRepaired && order.effects[receipt?.serial]?.undoneBy === undefined) {
    tell(scene, order, `the undo of ${part.name} throws on ${worker.name}`);
    throw new Error(planted);
  }
  undo(scene, order, receipt, idempotencyKey);
  await worker.sleep(random.below(20));
}
