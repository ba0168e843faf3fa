// The bounded history of changes to a partition's maps, from which watchers resume. All maps share
// one history and one counter of revisions. When the history is full, its oldest changes are
// dropped, and a watcher that needs them is refused. `State.horizons` has, for each map, the
// revision after which its history is still complete.
//
// `State.history` is keyed by consecutive positions, which normally equal the revisions. But after
// a restore or recovery the counter jumps, so that no lost revision is used again. `State.skips`
// has the ranges that were left out. The older changes then move up: a change's position is its
// revision plus the sizes of all later skips. After a jump from 7 to 100, revision 7 is at position
// 100, and the next change has revision and position 101.

import { limits, type State, type StoredChange, sizeOf } from '../state.ts';

/** The changes of a map after a revision, as far as one answer goes. */
export interface ChangesPage {
  readonly revision: number;
  readonly changes: StoredChange[];
  /** This replica has not reached the revision that was asked for. */
  readonly isAhead?: true;
}

/**
 * Which changes this replica has dropped from its history. A watcher of a quiet map need not be
 * refused just because changes of other maps were dropped. `State.horizons` prevents that, but only
 * for maps with entries. It cannot be extended, because replicas of all releases must agree on the
 * state. So this record, which is outside the state, does the same for empty maps. Without it,
 * watchers would only be refused more often.
 */
interface DroppedChanges {
  /** The last dropped revision by map, in ascending order. At most `droppedMapsMax`. */
  readonly revisions: Map<string, number>;
  /** No map outside `revisions` has lost a change after this revision. */
  floor: number;
}

export const droppedMapsMax = 10_000;
/** A page ends once its changes have this size. */
const pageSizeMax = 262_144;
const droppedOf = new WeakMap<State, DroppedChanges>();

/** Adds the change with the next revision, and drops the oldest ones that no longer fit. */
export function recordChange(state: State, change: StoredChange): void {
  const { history, horizons } = state;
  state.revision = change.revision;
  history.set(change.revision, change);
  state.historySize += changeSize(change);
  while (state.historySize > limits.historySizeMax) {
    const position = state.revision - history.size + 1;
    const oldest = history.get(position) as StoredChange;
    noteDropped(state, oldest);
    state.historySize -= changeSize(oldest);
    history.delete(position);
    if (horizons.has(oldest.name)) horizons.set(oldest.name, oldest.revision);
  }
}

function noteDropped(state: State, { name, revision }: StoredChange): void {
  const dropped: DroppedChanges = droppedOf.get(state) ?? {
    revisions: new Map(),
    floor: historyStart(state),
  };
  droppedOf.set(state, dropped);
  const { revisions } = dropped;
  revisions.delete(name);
  revisions.set(name, revision);
  if (revisions.size <= droppedMapsMax) return;
  // Forgets half of the maps at once, because finding the first key of a Map takes time for every
  // key that was deleted before it.
  for (const [oldName, oldRevision] of [...revisions].slice(0, droppedMapsMax / 2)) {
    revisions.delete(oldName);
    dropped.floor = oldRevision;
  }
}

/**
 * After a restore or recovery, makes the revisions continue after `floor`. The history moves up
 * with them, so that its positions stay consecutive.
 */
export function skipRevisions(state: State, floor: number): void {
  const moved = [...state.history];
  state.history.clear();
  for (const [position, change] of moved)
    state.history.set(position + floor - state.revision, change);
  state.skips = [...(state.skips ?? []), { after: state.revision, through: floor }];
  state.revision = floor;
}

/** The history has all changes of the map after this revision. */
export function historyStartOf(state: State, name: string): number {
  return state.horizons.get(name) ?? historyStart(state);
}

/** The revision before the oldest change in the history. */
function historyStart({ revision, history, skips = [] }: State): number {
  return skips.reduceRight(
    (start, { after, through }) => (start <= through ? start - (through - after) : start),
    revision - history.size,
  );
}

/** Undefined if some of the changes are no longer kept, or the revision was skipped. */
export function changesAfter(
  state: State,
  {
    name,
    prefix,
    after,
  }: { readonly name: string; readonly prefix: string; readonly after: number },
): ChangesPage | undefined {
  if (after > state.revision) return { revision: after, changes: [], isAhead: true };
  const first = positionOf(state, after);
  if (first === undefined || after < earliestWatchable(state, name)) return undefined;
  const changes: StoredChange[] = [];
  let position = Math.max(first, state.revision - state.history.size);
  for (let size = 0; position < state.revision; position++) {
    const change = state.history.get(position + 1);
    if (change?.name !== name || !change.key.startsWith(prefix)) continue;
    changes.push(change);
    size += changeSize(change);
    if (size >= pageSizeMax) return { revision: change.revision, changes };
  }
  return { revision: state.revision, changes };
}

function positionOf({ skips = [] }: State, revision: number): number | undefined {
  let position = revision;
  for (const { after, through } of skips) {
    if (revision <= after) position += through - after;
    else if (revision < through) return undefined;
  }
  return position;
}

function earliestWatchable(state: State, name: string): number {
  const dropped = droppedOf.get(state);
  return Math.min(
    historyStartOf(state, name),
    dropped?.revisions.get(name) ?? dropped?.floor ?? Infinity,
  );
}

export function changeSize(change: StoredChange | undefined): number {
  if (change === undefined) return 0;
  const { name, key, json = '', isExpiring } = change;
  // The timer of an entry has its name and key too.
  return sizeOf(name, key, json) + (isExpiring ? sizeOf(name, key) : 0);
}
