// Verifies that the destination of a continuous backup still holds this cluster's backup. It is
// compared with a mark: the number and digest of the last record (numbered backup object) that the
// cluster wrote there. A volume may be unmounted, and a bucket emptied or replaced, between any two
// calls. So the shipper (the node that writes the backup) compares before and after every write,
// and the other nodes periodically (docs/internals/backups.md#the-destination).

import { isKommanderError, KommanderError } from '../base/errors.ts';
import { errorCodeOf } from '../base/thrown.ts';
import type { BackupStore, StoreCall } from '../ports/backup-store.ts';
import { type BackupRecord, recordName, recordsPrefix, sequenceIn } from './format.ts';
import { markLimits, matchesMark } from './marks.ts';
import type { Mark } from './memory.ts';
import { getRecord, namesIn, type Objects } from './objects.ts';

/** How a destination differs from a mark. */
export type Difference =
  | 'empty'
  /** It ends before the marked record. */
  | 'shorter'
  /** Another record has the marked one's number. */
  | 'foreign'
  /** It reaches the marked record or beyond, but that record is damaged or gone. */
  | 'unknown';

/**
 * @returns undefined if the destination has the marked record
 * @throws BACKUP_STORE_FAILED, ABORTED
 */
async function differenceFrom(objects: Objects, mark: Mark): Promise<Difference | undefined> {
  const record = await intactRecord(objects, mark.sequence);
  if (record !== undefined) return matchesMark(mark, record) ? undefined : 'foreign';
  return differenceBySequence(await newestSequence(objects), mark.sequence);
}

function differenceBySequence(newestNumber: number, markedNumber: number): Difference {
  if (newestNumber === 0) return 'empty';
  return newestNumber < markedNumber ? 'shorter' : 'unknown';
}

/** Undefined if the record is missing or damaged. */
async function intactRecord(objects: Objects, sequence: number): Promise<BackupRecord | undefined> {
  try {
    return await getRecord(objects, sequence);
  } catch (error) {
    if (!isKommanderError(error, 'BACKUP_CORRUPT')) throw error;
    return undefined;
  }
}

/** The highest number that a record has; 0 if there is none. */
export async function newestSequence(objects: Objects): Promise<number> {
  return (await newestSequences(objects))[0] ?? 0;
}

/** The numbers of the last few records, descending, by one listing. */
async function newestSequences(objects: Objects): Promise<number[]> {
  const countMax = 8;
  const sequences: number[] = [];
  for await (const name of namesIn(objects, recordsPrefix, { limit: countMax })) {
    const sequence = sequenceIn(name);
    if (sequence !== undefined && sequences.push(sequence) === countMax) break;
  }
  return sequences;
}

const newDestinationAdvice =
  'To begin another backup, restart all nodes with a new destination in backup.to (--backup-to)';

/**
 * The error for a difference. Only `unknown` is reported as a failure that may end by itself,
 * because the mark may merely be outdated.
 */
export function destinationError(
  title: string,
  difference: Difference,
  { place, sequence }: Pick<Mark, 'place' | 'sequence'>,
): KommanderError {
  if (difference === 'foreign') return foreignError(title, 'is not the one of this cluster');
  const reason = {
    empty: 'is empty',
    shorter: 'has an older copy of the backup, or another one',
    unknown: `lacks ${recordName(sequence)}, or has it damaged`,
  }[difference];
  // `backup check` finds such a backup intact, because it cannot know of later records.
  const deletion =
    difference === 'shorter'
      ? `. If its newest records were deleted, put them back up to ${recordName(sequence)}; \`kommander backup check\` shows only the times before them`
      : '';
  const written = `this cluster has written ${sequence} records ${place === title ? 'there' : `to ${place}`}`;
  return new KommanderError(
    `${title} ${reason}, but ${written}; check that it is mounted, and that all nodes share it${deletion}. ${newDestinationAdvice}`,
    {
      code: difference === 'unknown' ? 'BACKUP_STORE_FAILED' : 'BACKUP_CORRUPT',
      details: { reason },
    },
  );
}

/** The error for a backup that cannot be proved to be this cluster's. */
export function foreignError(title: string, reason: string): KommanderError {
  return new KommanderError(
    `the backup in ${title} ${reason}, and nothing is written there; give this cluster a destination of its own in backup.to (--backup-to). If it has lost its data, restore from that backup instead`,
    { code: 'WRONG_CLUSTER' },
  );
}

/**
 * Whether only an administrator can end a failure: the destination, its key or its permissions are
 * wrong.
 */
export function needsOperator(error: unknown): boolean {
  const codes = ['WRONG_CLUSTER', 'INVALID_OPTION', 'BACKUP_CORRUPT'];
  if (!isKommanderError(error, 'BACKUP_STORE_FAILED'))
    return codes.includes(errorCodeOf(error) ?? '');
  return (
    error.details.status !== undefined ||
    [...codes, 'EACCES', 'EROFS', 'ENOTDIR'].includes(errorCodeOf(error.cause) ?? '')
  );
}

/**
 * Checks the destination for a node that does not ship.
 *
 * @param seen the mark of that node's last check, if the destination agreed with it
 * @throws the `destinationError` of a difference; BACKUP_STORE_FAILED, ABORTED
 */
export async function checkMark(objects: Objects, mark: Mark, seen?: Mark): Promise<void> {
  // A large record is not fetched twice: it is enough that a listing shows it as the newest.
  const wasCheckedBefore = seen?.sequence === mark.sequence && seen.digests[0] === mark.digests[0];
  if (mark.isLarge && wasCheckedBefore && (await newestSequence(objects)) === mark.sequence) return;
  const difference = await differenceFrom(objects, mark);
  if (difference !== undefined) throw destinationError(objects.title, difference, mark);
}

/** What a shipper expects of its destination. */
export interface Expectation {
  /** The mark of the shipper's newest record; undefined until the first one is written. */
  mark: Mark | undefined;
  /** The highest number of a record that the shipper has found, or tried to write. */
  sequenceMax: number;
  /** When the last successful comparison began, on the monotonic clock. */
  agreedMs: number;
}

/**
 * A deposed shipper is normally fenced by its next write, which fails because its successor has
 * taken that record's name. But old records are merged into larger objects and then deleted, which
 * frees their names again. So a shipper that has not checked the destination for this long must
 * list the records before it writes.
 */
const fencedMsMax = 30_000;

/**
 * Checks the destination for the shipper.
 *
 * @param isThorough whether to look for later records too, which costs a listing
 * @throws BACKUP_STORE_FAILED the right destination may come back, so the shipper waits as in an
 * outage
 * @throws BACKUP_CORRUPT the shipper must read the chain again
 */
export async function checkDestination(
  objects: Objects,
  expected: Expectation,
  isThorough = false,
): Promise<void> {
  const { title, clock } = objects;
  const { mark } = expected;
  const startMs = clock.monotonicMs();
  // Two things are checked: that no other shipper has written a later record, which takes a
  // listing, and that the marked record is still there. That record is fetched and compared, unless
  // it is large and the listing shows it.
  const isCheckOverdue = startMs - expected.agreedMs > fencedMsMax;
  const mustList = isThorough || isCheckOverdue || mark === undefined || mark.isLarge;
  const listed = mustList ? await newestSequences(objects) : [];
  if ((listed[0] ?? 0) > expected.sequenceMax) throw overtakenError(title);
  if (mark !== undefined && !(mark.isLarge && listed.includes(mark.sequence))) {
    const difference = await differenceFrom(objects, mark);
    // If the shipper has written a record during this check, retention may have deleted the old
    // mark's record. Check again with the new mark.
    if (difference === 'unknown' && mark !== expected.mark)
      return checkDestination(objects, expected, isThorough);
    if (difference === 'unknown') throw overtakenError(title);
    if (difference !== undefined) throw asOutage(destinationError(title, difference, mark));
  }
  expected.agreedMs = Math.max(expected.agreedMs, startMs);
}

/** Another shipper may have written records, so this one must load the backup again. */
function overtakenError(title: string): KommanderError {
  return new KommanderError(`the backup in ${title} has changed, and is read again`, {
    code: 'BACKUP_CORRUPT',
    details: { reason: 'its newest record is not the one that this node has written' },
  });
}

function asOutage(cause: KommanderError): KommanderError {
  const details = { reason: 'the destination does not have the backup' };
  return new KommanderError(cause.message, { code: 'BACKUP_STORE_FAILED', details, cause });
}

/**
 * Wraps the store so that it checks the destination before it writes or deletes anything. It also
 * checks after a write, because the destination may have been exchanged in between. A new record
 * must then be found there, because the cluster is about to remember it.
 */
export function guardedStore(objects: Objects, expected: Expectation): BackupStore {
  const { store } = objects;
  // A failed check is not retried here, because the caller retries the whole call of the store.
  const check = ({ signal }: StoreCall): Promise<void> =>
    checkDestination({ ...objects, signal, mayRetry: () => false }, expected);
  /** The check in progress. Deletions come in batches, and each batch shares one check. */
  let checking: Promise<void> | undefined;
  return {
    get: (name, call) => store.get(name, call),
    list: (prefix, call) => store.list(prefix, call),
    async putIfAbsent(name, bytes, call) {
      await check(call);
      const isRecord = name.startsWith(recordsPrefix);
      if (isRecord) expected.sequenceMax = Math.max(expected.sequenceMax, sequenceIn(name) ?? 0);
      const isNew = await store.putIfAbsent(name, bytes, call);
      await check(call);
      if (isRecord && !(await hasObject(store, { name, bytes }, call)))
        throw new Error(`it lacks ${name}, which was just written`);
      return isNew;
    },
    async delete(name, call) {
      checking ??= check(call).finally(() => (checking = undefined));
      await checking;
      await store.delete(name, call);
    },
  };
}

/**
 * Whether the object exists. A small one is fetched, because a listing costs as much as ten small
 * reads. A large one is looked up by a listing.
 */
async function hasObject(
  store: BackupStore,
  { name, bytes }: { readonly name: string; readonly bytes: Uint8Array },
  call: StoreCall,
): Promise<boolean> {
  if (bytes.byteLength > markLimits.smallBytesMax)
    return (await store.list(name, { ...call, after: undefined, limit: 1 })).names[0] === name;
  const pieces = await store.get(name, call);
  for await (const _ of pieces ?? []);
  return pieces !== undefined;
}
