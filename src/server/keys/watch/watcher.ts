// Produces the server-sent events of one watch, which follows the changes of keys as in etcd.
//
// Keys are spread over partitions by hash, and each change has a version, normally its index in the
// partition's log. So the watch's cursor, its revision, is a list of spans: ranges of key hashes,
// each with the version up to which changes were sent. The revision is also the id of an event,
// from which a client can resume.
//
// A watch has no queue of events. It asks the owner of a range (the partition that has it now) for
// a page: the changes after the span's version, up to the version `through`. It asks for the next
// page only when its client has taken the one before, so a slow client merely falls behind.

import { advance, spanAt } from '../../../base/hash-spans.ts';
import { askEach } from '../../../http/operators/partition-survey.ts';
import type { Hashes } from '../../../index.ts';
import { hashEnd } from '../store/command.ts';
import type { ChangesPage } from '../store/watch-queries.ts';
import { changeEvent, controlEvent } from './events.ts';
import { formatRevision, type Issuer, type Revision } from './revision.ts';
import type { ChangeSource } from './source.ts';

/** A revision with more spans is sent once per page, not with every change. */
export const shortRevisionSpansMax = 64;

/** A queue of hash ranges, as a map from `fromHash` to `endHash`. */
type Ranges = Map<number, number>;

export interface Watcher {
  readonly source: ChangeSource;
  readonly issuer: Issuer;
  readonly prefix: string;
  /**
   * Invariant: once the watcher is ready, its events so far are exactly the changes up to this
   * revision.
   */
  readonly revision: Revision;
  /** The hash ranges that may have changes which the watcher has not fetched yet. */
  readonly dueRanges: Ranges;
  /** The initial listing of keys, if any, is complete. From now on events have ids (revisions). */
  isReady: boolean;
  /** A `progress` event, the keep-alive, is to be sent. */
  isProgressDue: boolean;
  /** Aborted with the reason why the watch ends. */
  readonly stopController: AbortController;
  /** To be called after a change of `dueRanges`, `isProgressDue` or `stopController`. */
  wake: () => void;
}

export function addRange(ranges: Ranges, { fromHash, endHash }: Hashes): void {
  if (fromHash < endHash) ranges.set(fromHash, Math.max(endHash, ranges.get(fromHash) ?? 0));
}

/**
 * Moves the revision of a new watch to the present, past every write that is acknowledged by now.
 */
export function skipToPresent(watcher: Watcher): Promise<void> {
  return visitAll(watcher, async (range) => {
    const { endHash, through } = await watcher.source.changes({ ...range, after: undefined });
    advance(watcher.revision, { ...range, endHash }, through);
    return endHash;
  });
}

/** Checks that the changes after the revision are still retained. @throws REVISION_GONE */
export function checkKept(watcher: Watcher): Promise<void> {
  return visitAll(watcher, async (range) => (await nextPage(watcher, range)).endHash);
}

/** The text of the events, in chunks, some of them empty. It ends only by an error. */
export async function* eventsOf(watcher: Watcher, isListing: boolean): AsyncGenerator<string> {
  if (isListing) yield* listEvents(watcher);
  watcher.isReady = true;
  yield controlEvent('ready', idOf(watcher));
  addRange(watcher.dueRanges, { fromHash: 0, endHash: hashEnd });
  for (;;) {
    yield* changeEvents(watcher, watcher.dueRanges);
    if (
      watcher.dueRanges.size === 0 &&
      !watcher.isProgressDue &&
      !watcher.stopController.signal.aborted
    ) {
      await new Promise<void>((resolve) => {
        watcher.wake = resolve;
      });
    }
    yield '';
  }
}

export function idOf({ isReady, revision, issuer }: Watcher): string | undefined {
  return isReady ? formatRevision(revision, issuer) : undefined;
}

/** @param visit returns the end of the hashes that it has dealt with */
function visitAll(watcher: Watcher, visit: (range: Hashes) => Promise<number>): Promise<void> {
  return askEach(watcher.source.owners(), async ({ fromHash: firstHash, endHash }) => {
    for (let fromHash = firstHash; fromHash < endHash;) {
      watcher.stopController.signal.throwIfAborted();
      fromHash = await visit({ fromHash, endHash });
    }
  });
}

/**
 * The initial listing of the present keys. Keys that were written after the revision are left to
 * the changes that follow, so no version is sent twice.
 */
async function* listEvents(watcher: Watcher): AsyncGenerator<string> {
  const { source, prefix, revision } = watcher;
  yield controlEvent('reset');
  const unlistedRanges: (Hashes & { after?: string })[] = [{ fromHash: 0, endHash: hashEnd }];
  for (let part = unlistedRanges.pop(); part !== undefined; part = unlistedRanges.pop()) {
    const { endHash, changes, after } = await source.values(part, { prefix, after: part.after });
    if (endHash < part.endHash) unlistedRanges.push({ ...part, fromHash: endHash });
    if (after !== undefined) unlistedRanges.push({ ...part, endHash, after });
    yield changes
      .filter(({ key, version }) => version <= spanAt(revision, source.hashOf(key)).value)
      .map((change) => changeEvent(change))
      .join('');
  }
  yield* changeEvents(watcher, new Map([[0, hashEnd]]));
}

/**
 * Works off the queue `ranges`. It takes one page of each partition in turn, and puts a partition
 * back at the end of the queue while it may have more.
 *
 * One log entry may change keys anywhere in its partition, so a page should cover all hashes of the
 * partition. But a page begins at a single version, and after a merge the revision has several for
 * one partition, say 40 for one half and 70 for the other. The half at 40 is then fetched alone,
 * and only up to 70. From there on, each page covers both halves.
 */
async function* changeEvents(watcher: Watcher, ranges: Ranges): AsyncGenerator<string> {
  const { source, revision } = watcher;
  for (const [dueHash, dueEnd] of ranges) {
    ranges.delete(dueHash);
    const owner = source.ownerOf(dueHash);
    addRange(ranges, { fromHash: owner.endHash, endHash: dueEnd });
    const { fromHash, lowest, highest } = versionsIn(revision, owner);
    const fullPage = await nextPage(watcher, { fromHash, endHash: owner.endHash });
    const page = lowest < highest ? cutAt(fullPage, highest) : fullPage;
    const coversPartition = fromHash === owner.fromHash && page.endHash === owner.endHash;
    // If the page covers only some of the partition's hashes, the others must be fetched too. The
    // exception is a replica that has not reached `highest`: it has no news of them either.
    const isBehind =
      page.through < highest && source.ownerOf(dueHash).rangeVersion === owner.rangeVersion;
    if (!page.isLast || !(coversPartition || isBehind)) addRange(ranges, owner);
    yield consumePage(watcher, { fromHash, endHash: page.endHash }, page);
  }
}

/** `fromHash` is the first hash with the lowest version. */
function versionsIn(revision: Revision, range: Hashes) {
  const found = { fromHash: range.fromHash, lowest: Number.POSITIVE_INFINITY, highest: 0 };
  for (let hash = range.fromHash; hash < range.endHash;) {
    const { endHash, value } = spanAt(revision, hash);
    if (value < found.lowest) [found.fromHash, found.lowest] = [hash, value];
    found.highest = Math.max(found.highest, value);
    hash = endHash;
  }
  return found;
}

function cutAt(page: ChangesPage, through: number): ChangesPage {
  if (page.through <= through) return page;
  const changes = page.changes.filter(({ version }) => version <= through);
  return { ...page, through, changes, isLast: false };
}

function nextPage({ source, revision }: Watcher, range: Hashes): Promise<ChangesPage> {
  const { endHash, value: after } = spanAt(revision, range.fromHash);
  return source.changes({ ...range, endHash: Math.min(endHash, range.endHash), after });
}

/** Moves the revision to the end of the page. @returns the events on the way */
function consumePage(watcher: Watcher, range: Hashes, page: ChangesPage): string {
  const { revision, prefix } = watcher;
  const changes = page.changes.filter(({ key }) => key.startsWith(prefix));
  const last = changes.pop();
  let text = '';
  for (const [at, change] of changes.entries()) {
    // Only the last change of an entry has an id, so that no watch continues inside an entry.
    const isEndOfEntry = (changes[at + 1] ?? last)?.version !== change.version;
    if (isEndOfEntry) advance(revision, range, change.version);
    const hasId = isEndOfEntry && revision.length <= shortRevisionSpansMax;
    text += changeEvent(change, hasId ? idOf(watcher) : undefined);
  }
  advance(revision, range, page.through);
  return last === undefined ? text : text + changeEvent(last, idOf(watcher));
}
