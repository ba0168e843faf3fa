// Ships a cluster's continuous backup, on the one node that is chosen for it. One loop takes cuts,
// one writes records, and one sweeps the store. Any failure but that of the store ends the last
// two, which begin again from what the store has.

import { isKommanderError } from '../base/errors.ts';
import { errorCodeOf, messageOf } from '../base/thrown.ts';
import { pause } from '../ports/pauses.ts';
import { type Chain, type Head, loadChain, otherCluster, tryAppend } from './chain.ts';
import { type Cuts, cutIntervalMs, forgetKnown, newCuts, type TakenCut, takeNext } from './cuts.ts';
import type { Objects } from './objects.ts';
import type { BackupSettings } from './options.ts';
import type { Origin } from './origin.ts';
import { beginNeeded, draftRecord, hasEndedUpload, isBehind, isOwnHistory } from './records.ts';
import { keepUp } from './upkeep.ts';

export interface Shipped {
  /** The newest record; undefined until it is known to be of this cluster. */
  readonly head: Head | undefined;
  /** When the store was last known to have everything, on the monotonic clock. */
  readonly currentMs: number | undefined;
  /** What keeps the backup from advancing. */
  readonly failure: string | undefined;
  /** The failure will not pass by itself. */
  readonly isRefused: boolean;
}

export interface Shipper {
  shipped(): Shipped;
  /** Takes a cut now. Resolves when that cut can be restored, or something has failed. */
  flush(): Promise<void>;
  stop(): void;
}

interface Shipping {
  readonly origin: Origin;
  readonly settings: BackupSettings;
  readonly signal: AbortSignal;
  readonly cuts: Cuts;
  /** Undefined until it is loaded, and found to be this cluster's. */
  chain: Chain | undefined;
  readonly failures: Map<'cut' | 'write', unknown>;
  /** The waits that end when anything has happened. */
  readonly sleepers: Set<() => void>;
  /** The next cut is taken at this time of the monotonic clock. */
  dueMs: number;
}

/** Copies beyond one for each partition that stay on the disks while the store is away. */
const spareUploadsMax = 16;
/** After a failure that another attempt will probably meet too. */
const failurePauseMs = 1_000;

export function startShipper(origin: Origin, settings: BackupSettings): Shipper {
  const stopped = new AbortController();
  const shipping: Shipping = {
    origin,
    settings,
    signal: stopped.signal,
    cuts: newCuts(),
    chain: undefined,
    failures: new Map(),
    sleepers: new Set(),
    dueMs: 0,
  };
  void keepCutting(shipping);
  void keepWriting(shipping);
  const shipped = (): Shipped => {
    const error = shipping.failures.get('write') ?? shipping.failures.get('cut');
    return {
      head: shipping.chain?.head,
      currentMs: shipping.chain?.storedCut?.seenMs,
      failure: error === undefined ? undefined : messageOf(error),
      isRefused: isRefusal(error),
    };
  };
  return {
    shipped,
    async flush() {
      const { attemptCount } = shipping.cuts;
      shipping.dueMs = 0;
      wake(shipping);
      const isStored = (): boolean => (shipping.chain?.storedCut?.seenNumber ?? 0) > attemptCount;
      while (!stopped.signal.aborted && shipping.failures.size === 0 && !isStored())
        await sleep(shipping, cutIntervalMs);
    },
    stop: () => stopped.abort(),
  };
}

async function keepCutting(shipping: Shipping): Promise<void> {
  const { origin, cuts, signal } = shipping;
  while (!signal.aborted) {
    const restMs = shipping.dueMs - origin.clock.monotonicMs();
    if (restMs > 0) {
      await sleep(shipping, restMs);
      continue;
    }
    shipping.dueMs = origin.clock.monotonicMs() + cutIntervalMs;
    try {
      const cut = await takeNext(origin, cuts, signal);
      const { chain } = shipping;
      // The writer may be waiting for the store, and a base serves only the cuts after it.
      if (cut && chain && chain.uploads.unused.size < cut.indexes.size + spareUploadsMax)
        beginNeeded(chain, cut);
      shipping.failures.delete('cut');
    } catch (error) {
      noteFailure(shipping, 'cut', error);
    }
    wake(shipping);
  }
}

async function keepWriting(shipping: Shipping): Promise<void> {
  const { origin, settings, signal } = shipping;
  while (!signal.aborted) {
    const ended = new AbortController();
    const end = (): void => ended.abort();
    signal.addEventListener('abort', end);
    const objects: Objects = {
      ...settings,
      clock: origin.clock,
      signal: ended.signal,
      mayRepeat(error) {
        noteFailure(shipping, 'write', error);
        return true;
      },
    };
    const hasFailed = await write(shipping, objects).then(
      () => false,
      (error: unknown) => {
        noteFailure(shipping, 'write', error);
        return true;
      },
    );
    end();
    signal.removeEventListener('abort', end);
    shipping.chain = undefined;
    forgetKnown(shipping.cuts);
    if (hasFailed) await pause(origin.clock, failurePauseMs, { signal });
  }
}

/** Returns when another shipper has written a record, or this one is stopped. */
async function write(shipping: Shipping, objects: Objects): Promise<void> {
  const { origin, settings, cuts, signal } = shipping;
  const chain = await loadChain({ origin, objects, keepMs: settings.keepMs }, () => wake(shipping));
  if (!(await tryTakeOver(shipping, chain))) return;
  shipping.chain = chain;
  void keepUp(chain, (missing) => noteMissing(shipping, chain, missing));
  while (!signal.aborted) {
    if (cuts.waiting.length === 0 && chain.floor === undefined && !hasEndedUpload(chain)) {
      await sleep(shipping, cutIntervalMs);
      continue;
    }
    const { size } = chain.awaited;
    const draft = await draftRecord(chain, cuts);
    const hasNews = chain.awaited.size !== size || chain.floor !== undefined;
    if (chain.map === undefined || (draft.cuts.length + draft.logs.length === 0 && !hasNews))
      continue;
    if (!(await tryAppend(chain, draft, chain.map))) return;
    shipping.failures.delete('write');
    wake(shipping);
  }
}

/** @returns false if the shipper is stopped @throws WRONG_CLUSTER */
async function tryTakeOver(shipping: Shipping, chain: Chain): Promise<boolean> {
  const { cuts, signal } = shipping;
  const { attemptCount } = cuts;
  // The shipper before may have written a record after these cuts were taken.
  const isLate = (cut: TakenCut): boolean =>
    cut.takenNumber <= attemptCount && isBehind(chain, cut);
  while (!signal.aborted) {
    const [cut] = cuts.waiting;
    if (cut === undefined) await sleep(shipping, cutIntervalMs);
    else if (isLate(cut)) {
      cuts.waiting.shift();
      forgetKnown(cuts);
    } else if (await isOwnHistory(chain, cut)) return true;
    else
      throw otherCluster(
        chain.objects,
        'was continued by a copy of this cluster, or is from before its data was deleted',
      );
  }
  return false;
}

/** The newest cut cannot be restored, so the next one gets new bases. */
function noteMissing(shipping: Shipping, chain: Chain, missing: string): void {
  shipping.origin.observe({ level: 'error', name: 'backup-damaged', fields: { missing } });
  for (const partitionId of chain.bases.keys()) chain.broken.add(partitionId);
  chain.storedCut = undefined;
  forgetKnown(shipping.cuts);
}

/** Logs a failure when it begins, and not at every attempt. */
function noteFailure(shipping: Shipping, work: 'cut' | 'write', error: unknown): void {
  if (shipping.signal.aborted) return;
  const level = isKommanderError(error) && error.retryable ? 'warn' : 'error';
  if (!shipping.failures.has(work))
    shipping.origin.observe({ level, name: 'backup-waits', fields: { error } });
  shipping.failures.set(work, error);
  wake(shipping);
}

/** Whether only an operator can end a failure: the place, its key or its permissions are wrong. */
function isRefusal(error: unknown): boolean {
  if (!isKommanderError(error, 'BACKUP_STORE_FAILED'))
    return ['WRONG_CLUSTER', 'INVALID_OPTION', 'BACKUP_CORRUPT'].includes(errorCodeOf(error) ?? '');
  return (
    error.details.status !== undefined ||
    ['EACCES', 'EROFS', 'ENOTDIR'].includes(errorCodeOf(error.cause) ?? '')
  );
}

function sleep({ origin, signal, sleepers }: Shipping, pauseMs: number): Promise<void> {
  return pause(origin.clock, pauseMs, { signal, wakeable: (end) => sleepers.add(end) });
}

function wake({ sleepers }: Shipping): void {
  for (const end of sleepers) end();
  sleepers.clear();
}
