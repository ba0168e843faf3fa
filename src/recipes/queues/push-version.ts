// Chooses the command for a push, and batches pushes. A partition migrates ("switches") from
// version 1 of the recipes' state machine to version 2 at the first command that needs it. So
// there are three commands:
//
// - `push`, of version 1, is used if it suffices.
// - `add`, of version 2, is for a job with settings, or one for which version 1 has no room.
// - `addAll`, of version 2, is used only once the partition has switched. Small concurrent pushes
//   share it, which costs the replicas far less than one command each.

import type { Context, RecipeWriteOptions } from '../calls/context.ts';
import { ask, ignoreFailure, send, writeOptions } from '../calls/context.ts';
import { copyable } from '../calls/copyable.ts';
import { withStartTime } from '../calls/start-time.ts';
import { switched } from '../calls/version-check.ts';
import { isJson, isKommanderError, partOf } from '../library.ts';
import { anOption, optionsCheck } from '../operation.ts';
import type { NewJob, Pushed, Settings } from './add-commands.ts';
import { add, addAll, addLimits, push } from './add-commands.ts';
import { backoffMsOf } from './exchange.ts';
import type { PushOptions } from './types.ts';

/** The pushes of one node or client. */
interface Pushes {
  /** By queue: the batch that is being collected. A microtask writes it. */
  readonly batchByQueue: Map<string, PushBatch>;
  isSwitched: boolean;
  /** When the partition was last asked whether it has switched. */
  askedMs: number;
}

interface PushBatch {
  readonly jobs: NewJob[];
  readonly ids: PromiseWithResolvers<number[]>;
}

const versionCheckIntervalMs = 1_000;
const checkOptions = optionsCheck({
  ...writeOptions,
  delayMs: anOption,
  uniqueId: anOption,
  attempts: anOption,
  backoff: anOption,
  backoffMs: anOption,
});

/** Resolves with the id of the job. */
export async function pushJob(
  context: Context,
  job: Pushed,
  options?: PushOptions,
): Promise<number> {
  if (options !== undefined) checkOptions(options);
  const {
    delayMs,
    uniqueId,
    attempts,
    backoff,
    backoffMs: givenMs,
    ...limits
  } = copyable(options) ?? {};
  const backoffMs = backoff === undefined ? givenMs : backoffMsOf({ backoff, backoffMs: givenMs });
  const isPlain = [delayMs, uniqueId, attempts, backoffMs].every((each) => each === undefined);
  const settings = isPlain ? undefined : { delayMs, uniqueId, attempts, backoffMs };
  // One object per node or client, created at first use.
  const pushes = partOf(context, newPushes);
  const { name, value } = job;
  // Batch only while other writes are in flight, and only pushes without write options.
  if (context.writeCount > 0 && Object.keys(limits).length === 0) {
    if (!pushes.isSwitched) tryEnableBatching(context, pushes, name).catch(ignoreFailure);
    // The caller may change the value as soon as this call returns.
    const json = pushes.isSwitched && isJson(job) ? JSON.stringify(value) : undefined;
    if (json !== undefined && json.length <= addLimits.lengthMax) {
      if (settings !== undefined) add.check({ ...job, ...settings });
      const id = await gather(context, pushes, name, { json, ...settings });
      return id ?? pushAlone(context, { name, value: JSON.parse(json) }, settings, limits);
    }
  }
  writeGathered(context, pushes, name);
  return pushAlone(context, job, settings, withStartTime(context.clock, limits));
}

async function pushAlone(
  context: Context,
  job: Pushed,
  settings: Settings | undefined,
  limits: RecipeWriteOptions,
): Promise<number> {
  if (settings !== undefined) return send(context, add, { ...job, ...settings }, limits);
  const json = isJson(job) ? JSON.stringify(job) : undefined;
  try {
    return await send(context, push, job, limits);
  } catch (pushError) {
    if (!isKommanderError(pushError, 'STATE_FULL') || json === undefined) throw pushError;
    if (pushError.details.reason !== 'sizeMax' && !limits.idempotencyKey) throw pushError;
    // Version 2 holds more, and a retry may find room. The caller's idempotency key keeps the
    // refusal as its result, so this write needs another.
    const key = limits.idempotencyKey && { idempotencyKey: `${limits.idempotencyKey}#queue.add` };
    return send(context, add, JSON.parse(json) as Pushed, { ...limits, ...key }).catch(
      (error: unknown) => {
        const isRefused = isKommanderError(error, 'MACHINE_VERSION');
        throw isRefused || isKommanderError(error, 'INVALID_ARGUMENT') ? pushError : error;
      },
    );
  }
}

function newPushes(): Pushes {
  return { batchByQueue: new Map(), isSwitched: false, askedMs: -Infinity };
}

async function tryEnableBatching(context: Context, pushes: Pushes, name: string): Promise<void> {
  const nowMs = context.clock.monotonicMs();
  if (nowMs < pushes.askedMs + versionCheckIntervalMs) return;
  pushes.askedMs = nowMs;
  if (!(await ask(context, switched, { name }, { consistency: 'local' }))) return;
  // The first command of version 2 from this process waits for a check of the partition's version,
  // and later pushes could overtake it meanwhile. So let an empty batch be that command.
  await send(context, addAll, { name, jobs: [] });
  pushes.isSwitched = true;
}

/** Resolves with undefined if the job was not added, and is to be pushed alone. */
async function gather(
  context: Context,
  pushes: Pushes,
  name: string,
  job: NewJob,
): Promise<number | undefined> {
  const gathered = pushes.batchByQueue.get(name) ?? { jobs: [], ids: Promise.withResolvers() };
  const at = gathered.jobs.push(job) - 1;
  if (at === 0) {
    pushes.batchByQueue.set(name, gathered);
    void Promise.resolve().then(() => writeGathered(context, pushes, name));
  }
  if (gathered.jobs.length === addLimits.countMax) writeGathered(context, pushes, name);
  return (await gathered.ids.promise)[at];
}

function writeGathered(context: Context, { batchByQueue }: Pushes, name: string): void {
  const batch = batchByQueue.get(name);
  if (batch === undefined) return;
  batchByQueue.delete(name);
  const { resolve, reject } = batch.ids;
  send(context, addAll, { name, jobs: batch.jobs }).then(resolve, (error: unknown) =>
    isKommanderError(error, 'ENTRY_TOO_LARGE') ? resolve([]) : reject(error),
  );
}
