// The shipper writes a cluster's continuous backup, on the one node that is chosen for it. The
// backup is a chain of numbered objects (records) in a directory or bucket (the store). Records
// have log entries and cuts. A cut is a recovery point: a committed index for each partition. A
// restore begins with each partition's base (a full copy), and replays the entries up to a cut.
//
// Two loops run. `keepCutting` takes a cut at every interval and queues it, even while the store is
// down. `keepWriting` loads the state of the backup (`Chain`) from the store, proves it to be this
// cluster's, and appends the queued cuts. It also starts the loops that verify and clean up the
// store. An outage of the store is waited out. After any other failure, `keepWriting` and its loops
// start over from what the store has, and from `origin.localState`.
//
// `origin` is the cluster that is backed up, and `origin.localState` is what its nodes keep about
// the backup on their own disks. `chain.storedCut` is the newest cut that can be
// restored.

import { must } from '../base/assert.ts';
import { isKommanderError, type KommanderError } from '../base/errors.ts';
import { sleep, wakeableSleep } from '../base/sleep.ts';
import { messageOf } from '../base/thrown.ts';
import { type Chain, type Head, isBehind, loadChain, rememberHead, tryAppend } from './chain.ts';
import { type Cuts, forceNextCut, newCuts, recallCuts, takeNextCut } from './cuts.ts';
import { checkDestination, needsOperator } from './destination.ts';
import { confirmedLoss, findLoss, type PastLoss, reviewPastLoss, seemsComplete } from './losses.ts';
import type { Gathered } from './memory.ts';
import { damagedObject, listedOnce, type Objects } from './objects.ts';
import type { BackupSettings } from './options.ts';
import type { Origin } from './origin.ts';
import { checkMayBegin, checkOwnership } from './ownership.ts';
import {
  beginNeededUploads,
  draftRecord,
  hasEndedUpload,
  isRenewalDue,
  renewOutdated,
} from './records.ts';
import { noFindings } from './restorable-times.ts';
import { freeSpace, runMaintenance } from './upkeep.ts';
import { keepProbing, keepVerifying, type Reporting } from './verification.ts';
import { type KnownBases, reviewVersions } from './versions.ts';

/** The progress of a shipper. */
export interface Shipped {
  /** The newest record; undefined until it is known to be of this cluster. */
  readonly head: Head | undefined;
  /** When the store was last known to have everything, on the monotonic clock. */
  readonly currentMs: number | undefined;
  /** What keeps the backup from advancing. */
  readonly failure: string | undefined;
  /** The failure is permanent until an administrator acts. */
  readonly isRefused: boolean;
  /** The newest recovery point lacks an object. New bases are on their way. */
  readonly isDamaged: boolean;
  /** Why some recovery points cannot be restored, even if the newest can. */
  readonly loss: string | undefined;
}

/** The handle of a running shipper. */
export interface Shipper {
  progress(): Shipped;
  /** Takes a cut now. Resolves when that cut can be restored, or something has failed. */
  flush(): Promise<void>;
  stop(): void;
}

/**
 * The kinds of work that can fail: writing (`write`), the periodic check of the destination
 * (`look`), repairing a lost object (`damage`), reading objects back whole (`verify`) or by their
 * first byte (`probe`), and taking a cut (`cut`). If several fail, the first in this list is
 * reported.
 */
const tasks = ['write', 'look', 'damage', 'verify', 'probe', 'cut'] as const;
type ShipperTask = (typeof tasks)[number];

interface Shipping {
  readonly origin: Origin;
  readonly settings: BackupSettings;
  readonly signal: AbortSignal;
  readonly cuts: Cuts;
  /** Undefined until it is loaded, and proved to be this cluster's. */
  chain: Chain | undefined;
  readonly failures: Map<ShipperTask, unknown>;
  readonly pastLoss: PastLoss;
  /** The callbacks that wake the sleeping loops whenever the state changes. */
  readonly wakeCallbacks: Set<() => void>;
  /** When the last attempt at a cut began, on the monotonic clock; -Infinity asks for a cut now. */
  cutMs: number;
  /**
   * Since when every attempt to ship has failed at the store, with no cut stored or space freed.
   */
  stuckMs: number | undefined;
  /** When `verify` or `probe` began to fail, if one of them fails now. */
  unreadMs: number | undefined;
}

/**
 * While the store is down, the copies for new bases wait on the nodes' disks. There may be one for
 * each partition, plus this many.
 */
const spareUploadsMax = 16;
/** The pause after a failure that another attempt will probably meet too. */
const failurePauseMs = 1_000;
/** A loop that waits looks again after this time, even if nothing has woken it. */
const sleepMsMax = 1_000;
/**
 * The time between two checks of the newest recovery point's objects. A loss must be reported
 * within 30 s.
 */
const lookIntervalMs = 20_000;
/**
 * If writes have failed for this long, the store may be full. Expired cuts are then deleted even
 * though the newest record still lists them.
 */
const stuckMsMax = 10_000;
/**
 * If the destination was too large for one listing, that shortcut is not tried again for so long.
 */
const wholeListingPauseMs = 3_600_000;
const versionsIntervalMs = 2_000;
const surveyIntervalMs = 2_000;

/** Begins to ship. No failure ends a shipper: it reports the failure, and tries again. */
export function startShipper(origin: Origin, settings: BackupSettings): Shipper {
  const stopped = new AbortController();
  const shipping: Shipping = {
    origin,
    settings,
    signal: stopped.signal,
    cuts: newCuts(),
    chain: undefined,
    failures: new Map(),
    pastLoss: { reason: undefined, dueMs: -Infinity, findings: noFindings() },
    wakeCallbacks: new Set(),
    cutMs: -Infinity,
    stuckMs: undefined,
    unreadMs: undefined,
  };
  void keepCutting(shipping);
  void keepWriting(shipping);
  return {
    progress: () => shippedBy(shipping),
    flush: () => flush(shipping),
    stop: () => stopped.abort(),
  };
}

function shippedBy({ chain, failures, pastLoss, unreadMs = Infinity }: Shipping): Shipped {
  const error = tasks.map((work) => failures.get(work)).find((each) => each !== undefined);
  // When the cluster was last found to have committed nothing beyond the stored cut.
  const seenMs = chain?.storedCut?.seenMs;
  return {
    head: chain?.head,
    currentMs: seenMs === undefined ? undefined : Math.min(seenMs, unreadMs),
    failure: error === undefined ? undefined : messageOf(error),
    isRefused: needsOperator(error),
    isDamaged: failures.has('damage'),
    loss: pastLoss.reason,
  };
}

async function flush(shipping: Shipping): Promise<void> {
  const { cuts, failures, signal } = shipping;
  const { attemptCount } = cuts;
  // Attempts to take a cut are numbered, and `seenNumber` is the last one that took this cut or
  // found it still current. Only an attempt that began after this call covers all earlier writes.
  const isNew = (cut?: { readonly seenNumber: number }): boolean =>
    (cut?.seenNumber ?? 0) > attemptCount;
  // While the store is down, the cut is still worth taking: the next shipper will write it.
  const isFinished = (): boolean =>
    failures.has('cut') ||
    isNew(shipping.chain?.storedCut) ||
    (failures.size > 0 && isNew(cuts.newestCut));
  cutNow(shipping);
  while (!signal.aborted && !isFinished()) await sleepUntilWoken(shipping, sleepMsMax);
}

function cutNow(shipping: Shipping): void {
  shipping.cutMs = -Infinity;
  wake(shipping);
}

async function keepCutting(shipping: Shipping): Promise<void> {
  const { origin, cuts, signal } = shipping;
  while (!signal.aborted) {
    // A long interval must not delay the first cut, or a repair.
    const isCutUrgent = cuts.newestCut === undefined || shipping.failures.has('cut');
    const intervalMs = isCutUrgent ? failurePauseMs : shipping.settings.intervalMs;
    const remainingMs = shipping.cutMs + intervalMs - origin.clock.monotonicMs();
    if (remainingMs > 0) {
      await sleepUntilWoken(shipping, Math.min(remainingMs, sleepMsMax));
      continue;
    }
    shipping.cutMs = origin.clock.monotonicMs();
    try {
      const cut = await takeNextCut(origin, cuts, signal);
      const { chain } = shipping;
      // The copies for new bases are begun here, because the loop that writes may be waiting for
      // the store. A copy that was taken later would be of no use to this cut.
      if (cut && chain && chain.uploads.unreferenced.size < cut.indexes.size + spareUploadsMax)
        beginNeededUploads(chain, cut);
      shipping.failures.delete('cut');
    } catch (error) {
      noteFailure(shipping, 'cut', error);
    }
    wake(shipping);
  }
}

async function keepWriting(shipping: Shipping): Promise<void> {
  const { origin, settings, signal, failures } = shipping;
  while (!signal.aborted) {
    const ended = new AbortController();
    const end = (): void => ended.abort();
    signal.addEventListener('abort', end);
    const objects: Objects = {
      ...settings,
      clock: origin.clock,
      signal: ended.signal,
      mayRetry(error) {
        noteFailure(shipping, 'write', error);
        return true;
      },
    };
    let hasFailed = false;
    const fail = (error: unknown): void => {
      if (ended.signal.aborted) return;
      hasFailed = true;
      end();
      noteFailure(shipping, 'write', error);
    };
    await ship(shipping, objects, fail).catch(fail);
    end();
    signal.removeEventListener('abort', end);
    if (shipping.chain !== undefined) forceNextCut(shipping.cuts);
    shipping.chain = undefined;
    for (const work of ['look', 'damage', 'verify', 'probe'] as const) failures.delete(work);
    shipping.unreadMs = undefined;
    if (hasFailed) await sleep(origin.clock, failurePauseMs, signal);
  }
}

/**
 * Loads the backup, starts the background loops, and appends records. Returns when another shipper
 * has written a record, or the signal of `objects` is aborted.
 *
 * @param fail aborts that signal
 */
async function ship(
  shipping: Shipping,
  objects: Objects,
  fail: (error: unknown) => void,
): Promise<void> {
  const { origin } = shipping;
  const { keepMs, intervalMs } = shipping.settings;
  // Ask the other members what they remember before reading the store. In this order, every record
  // that a member remembers is already in the store when it is read.
  const [gathered, longestKeepMs] = await Promise.all([
    origin.localState.mergeFromPeers(),
    origin.surveyMembers(),
  ]);
  const chain = await loadChain({ origin, objects, keepMs, intervalMs }, () => wake(shipping));
  chain.keepMs = Math.max(keepMs, longestKeepMs);
  keepSurveying(shipping, chain).catch(fail);
  await takeOver(shipping, chain, gathered);
  shipping.chain = chain;
  // A background loop could not read an object. Check again whether the newest recovery point
  // really lacks one, and if so begin the repair.
  const onSuspect = (name: string, damage?: KommanderError): void => {
    confirmedLoss(chain, name).then(
      (missing) => noteDamage(shipping, chain, missing, missing === name ? damage : undefined),
      // If the store is down, `keepCheckingDestination` reports that, and finds the loss when it is
      // back.
      (error: unknown) => isKommanderError(error, 'BACKUP_STORE_FAILED') || fail(error),
    );
  };
  // Deletes what is older than the retention period, and merges old records.
  void runMaintenance(chain, onSuspect, keepMs);
  const reporting = (work: 'verify' | 'probe'): Reporting => ({
    onSuspect,
    onRead: (error) => objects.signal.aborted || noteRead(shipping, work, error),
  });
  void keepVerifying(chain, reporting('verify'));
  void keepProbing(chain, reporting('probe'));
  void keepRenewing(shipping, chain);
  void keepReviewingVersions(shipping, chain);
  keepCheckingDestination(shipping, chain).catch(fail);
  try {
    await writeRecords(shipping, chain);
  } catch (error) {
    if (isKommanderError(error, 'BACKUP_STORE_FAILED')) await freeIfStuck(shipping, chain, error);
    throw error;
  }
}

/**
 * After a failed write that is not retried, such as the upload of a log, the shipper drops its
 * `Chain` and begins again. With a full store, that would happen every time before retention could
 * delete anything, so this function frees space.
 */
async function freeIfStuck(shipping: Shipping, chain: Chain, error: unknown): Promise<void> {
  const nowMs = shipping.origin.clock.monotonicMs();
  shipping.stuckMs ??= nowMs;
  if (nowMs - shipping.stuckMs < stuckMsMax) return;
  shipping.stuckMs = nowMs;
  noteFailure(shipping, 'write', error);
  await freeSpace(chain);
}

/**
 * Proves that this cluster may write to the destination, and queues the cuts that earlier shippers
 * have left unwritten.
 * @throws why this cluster must not write there
 */
async function takeOver(shipping: Shipping, chain: Chain, gathered: Gathered): Promise<void> {
  const { origin, cuts } = shipping;
  const { head, objects } = chain;
  if (head === undefined) checkMayBegin(chain, gathered);
  else {
    const { attemptCount } = cuts;
    // The proof compares the backup with a cut, because a backup that is ahead of the cluster's
    // logs must be another cluster's. But the previous shipper may have written a record after the
    // known cut was taken. The backup would then look foreign, so wait for a new cut.
    const isUsable = ({ newestCut }: Cuts): boolean =>
      newestCut !== undefined &&
      (newestCut.seenNumber > attemptCount || !isBehind(chain, newestCut));
    if (cuts.newestCut !== undefined && !isUsable(cuts)) cutNow(shipping);
    while (!objects.signal.aborted && !isUsable(cuts)) await sleepUntilWoken(shipping, sleepMsMax);
    objects.signal.throwIfAborted();
    const storedCut = await checkOwnership(chain, head, must(cuts.newestCut, 'the cut is usable'));
    const missingName = await findLoss(chain);
    objects.signal.throwIfAborted();
    rememberHead(chain, storedCut);
    noteDamage(shipping, chain, missingName);
  }
  recallCuts(origin, cuts);
}

async function writeRecords(shipping: Shipping, chain: Chain): Promise<void> {
  const { origin, cuts, failures } = shipping;
  const { signal } = chain.objects;
  while (!signal.aborted) {
    if (
      cuts.unwritten.length === 0 &&
      chain.retentionFloor === undefined &&
      !hasEndedUpload(chain)
    ) {
      await sleepUntilWoken(shipping, sleepMsMax);
      continue;
    }
    const { size } = chain.awaitedUploads;
    const draft = await draftRecord(chain, cuts);
    // An upload has finished, or retention has chosen a new first cut to keep.
    const hasMetadataChange =
      chain.awaitedUploads.size !== size || chain.retentionFloor !== undefined;
    if (
      chain.map === undefined ||
      (draft.cuts.length + draft.logs.length === 0 && !hasMetadataChange)
    )
      continue;
    // Sync the cuts to this node's disk before the record is written. After a crash right after the
    // write, the cluster then recognises the record as its own by its last cut.
    await origin.localState.sync(signal);
    if (!(await tryAppend(chain, draft, chain.map))) return;
    failures.delete('write');
    failures.delete('look');
    if (chain.storedCut !== undefined) {
      failures.delete('damage');
      shipping.stuckMs = undefined;
    }
    wake(shipping);
  }
}

/**
 * Checks the destination periodically, so that a lost object is found even while nothing is
 * written.
 *
 * @throws if the chain must be read again
 */
async function keepCheckingDestination(shipping: Shipping, chain: Chain): Promise<void> {
  const { origin, failures } = shipping;
  const { signal } = chain.objects;
  const objects = { ...chain.objects, mayRetry: () => false };
  let nextWholeListingMs = -Infinity;
  for (;;) {
    await sleep(origin.clock, failures.has('look') ? failurePauseMs : lookIntervalMs, signal);
    if (signal.aborted) return;
    try {
      const nowMs = origin.clock.monotonicMs();
      // Try the cheap check first: one listing of the whole destination, if it fits into one.
      // Unless it shows that all is there, the full checks follow.
      const { head } = chain;
      const mayList = head !== undefined && nowMs >= nextWholeListingMs;
      const listing = mayList ? await listedOnce(objects) : undefined;
      if (mayList && listing === undefined) nextWholeListingMs = nowMs + wholeListingPauseMs;
      const listed = listing && head && { objects: listing, head };
      const isComplete = listed !== undefined && (await seemsComplete(chain, listed));
      await checkDestination(objects, chain.expectation, !isComplete);
      if (!isComplete) noteDamage(shipping, chain, await findLoss(chain, objects));
      await reviewPastLoss(chain, shipping.pastLoss, { objects, listed });
      failures.delete('look');
    } catch (error) {
      if (!isKommanderError(error, 'BACKUP_STORE_FAILED')) throw error;
      noteFailure(shipping, 'look', error);
    }
  }
}

/** Old bases are replaced only while a cut is written, so this forces cuts on an idle cluster. */
async function keepRenewing({ origin, cuts }: Shipping, chain: Chain): Promise<void> {
  const { signal } = chain.objects;
  for (; !signal.aborted; await sleep(origin.clock, sleepMsMax, signal))
    if (cuts.unwritten.length === 0 && isRenewalDue(chain)) forceNextCut(cuts);
}

/** Follows the members' retention periods, and replaces the bases of states that were repaired. */
async function keepSurveying({ origin, settings, cuts }: Shipping, chain: Chain): Promise<void> {
  const { signal } = chain.objects;
  for (;;) {
    await sleep(origin.clock, surveyIntervalMs, signal);
    if (signal.aborted) return;
    chain.keepMs = Math.max(settings.keepMs, await origin.surveyMembers());
    if (!signal.aborted) renewOutdated(chain, cuts, (base) => origin.isOutdated(base));
  }
}

/**
 * Replaces the bases that have an outdated version of their service, and notes which versions of
 * the services a restore needs (`versions.ts`).
 */
async function keepReviewingVersions(shipping: Shipping, chain: Chain): Promise<void> {
  const { origin, cuts } = shipping;
  const { signal } = chain.objects;
  const known: KnownBases = new Map();
  // A review before the first cut can renew nothing, and would put that off by a whole interval.
  const dueMs = origin.clock.monotonicMs() + versionsIntervalMs;
  while (!signal.aborted && chain.lastCut === undefined && origin.clock.monotonicMs() < dueMs)
    await sleepUntilWoken(shipping, dueMs - origin.clock.monotonicMs());
  for (; !signal.aborted; await sleep(origin.clock, versionsIntervalMs, signal)) {
    await reviewVersions(chain, cuts, known).catch((error: unknown) => {
      const level = isKommanderError(error) ? 'debug' : 'error';
      if (!signal.aborted)
        origin.observe({ level, name: 'backup-versions-unknown', fields: { error } });
    });
  }
}

/** Records a read-back's result. From a failure until a success, `currentMs` does not advance. */
function noteRead(shipping: Shipping, work: 'verify' | 'probe', error: unknown): void {
  const { origin, failures } = shipping;
  if (error === undefined) failures.delete(work);
  else noteFailure(shipping, work, error);
  const isUnread = failures.has('verify') || failures.has('probe');
  shipping.unreadMs = isUnread ? (shipping.unreadMs ?? origin.clock.monotonicMs()) : undefined;
}

/**
 * Begins the repair of a lost object: no cut counts as stored until all bases are new.
 *
 * @param known the error from reading that object, if there was one
 */
function noteDamage(
  shipping: Shipping,
  chain: Chain,
  missing: string | undefined,
  known?: KommanderError,
): void {
  const { origin, failures, cuts } = shipping;
  if (missing === undefined || chain.objects.signal.aborted) return;
  // The repair that is under way must not begin again.
  if (failures.has('damage') && chain.awaitedUploads.size + chain.brokenPartitions.size > 0) return;
  const error = known ?? damagedObject(chain.objects, missing, 'is missing, or cannot be read');
  origin.observe({ level: 'error', name: 'backup-damaged', fields: { missing, error } });
  failures.set('damage', error);
  shipping.pastLoss.dueMs = -Infinity;
  for (const partitionId of chain.bases.keys()) chain.brokenPartitions.add(partitionId);
  chain.lastCut = undefined;
  chain.storedCut = undefined;
  forceNextCut(cuts);
}

/** Logs a failure when it begins, and not at every attempt. */
function noteFailure(shipping: Shipping, work: ShipperTask, error: unknown): void {
  if (shipping.signal.aborted) return;
  const isTransient = isKommanderError(error) && error.retryable;
  if (!shipping.failures.has(work)) {
    const level = isTransient ? 'warn' : 'error';
    shipping.origin.observe({ level, name: 'backup-waits', fields: { error } });
  }
  shipping.failures.set(work, error);
  wake(shipping);
}

function sleepUntilWoken(
  { origin, signal, wakeCallbacks }: Shipping,
  pauseMs: number,
): Promise<void> {
  return wakeableSleep(origin.clock, pauseMs, {
    signal,
    onWakeable: (end) => wakeCallbacks.add(end),
  });
}

function wake({ wakeCallbacks }: Shipping): void {
  for (const end of wakeCallbacks) end();
  wakeCallbacks.clear();
}
