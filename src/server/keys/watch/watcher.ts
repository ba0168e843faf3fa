// Produces the events of one watch. Its revision is its cursor: a list of spans of key hashes, each
// with the version up to which changes were sent. A watch has no queue. It asks for a page when its
// reader has taken the one before, so a slow reader only falls behind in the history.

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
  readonly due: Ranges;
  /** The initial listing of keys, if any, is complete. From now on events have ids (revisions). */
  isReady: boolean;
  /** A `progress` event, the keep-alive, is to be sent. */
  isProgressDue: boolean;
  /** Aborted with the reason why the watch ends. */
  readonly ending: AbortController;
  /** To be called after a change of `due`, `isProgressDue` or `ending`. */
  wake: () => void;
}

export function addRange(ranges: Ranges, { fromHash, endHash }: Hashes): void {
  if (fromHash < endHash) ranges.set(fromHash, Math.max(endHash, ranges.get(fromHash) ?? 0));
}

/** Moves the first revision to the present, and past every write that was acknowledged before. */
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
  addRange(watcher.due, { fromHash: 0, endHash: hashEnd });
  for (;;) {
    yield* changeEvents(watcher, watcher.due);
    if (watcher.due.size === 0 && !watcher.isProgressDue && !watcher.ending.signal.aborted) {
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
    for (let fromHash = firstHash; fromHash < endHash; ) {
      watcher.ending.signal.throwIfAborted();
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
 * Takes one page of each partition in turn, until none has more. After a merge, the revision has
 * several versions for one partition. The lower ones then only catch up with the highest, so that
 * later pages cover the whole partition, and with it all changes of an entry.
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
    const isCovered = fromHash === owner.fromHash && page.endHash === owner.endHash;
    // A replica that has not reached the highest version has no news of the other hashes either.
    const isBehind =
      page.through < highest && source.ownerOf(dueHash).rangeVersion === owner.rangeVersion;
    if (!page.isLast || !(isCovered || isBehind)) addRange(ranges, owner);
    yield consumePage(watcher, { fromHash, endHash: page.endHash }, page);
  }
}

/** `fromHash` is the first hash with the lowest version. */
function versionsIn(revision: Revision, range: Hashes) {
  const found = { fromHash: range.fromHash, lowest: Number.POSITIVE_INFINITY, highest: 0 };
  for (let hash = range.fromHash; hash < range.endHash; ) {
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
