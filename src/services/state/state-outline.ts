// Helps to find where the states of two replicas diverge. It makes the *outline* of one object of a
// state (the *focus*): the hashes of the object's *parts*, which are its properties, items or
// entries. `outline.ts` has the format, and compares two outlines.
//
// The hashes are those of the state's digest. So the whole state is first walked as for a snapshot,
// which numbers the objects (one *row* each) and records their references (*edges*). `fold` then
// gives each row a hash of everything that it leads to (`../table/graph.ts`). An outline thus takes
// as long as a digest, wherever the focus is. It works in bounded steps.

import { isObject } from '../../base/plain-object.ts';
import { Hash, sliceLength, tags } from '../data/hash.ts';
import { labelOf, type Part, partsOf } from '../data/paths.ts';
import { type KeyLists, rowInSteps } from '../data/rows.ts';
import { pause, type Steps, stepWork, withoutBytes } from '../data/steps.ts';
import { type FoldedGraph, firstEdgeOf, fold } from '../table/graph.ts';
import { tableOf } from '../table/writer.ts';
import { type Focus, groupLengthOf, type Outline, type PartOutline } from './outline.ts';

interface OutlineWalk {
  readonly graph: FoldedGraph;
  readonly keyLists: KeyLists;
  /** The work since the last pause. */
  workCount: number;
}

/** An object with the number of its row in the snapshot's table, which has one row per object. */
interface NumberedObject {
  readonly object: object;
  readonly row: number;
}

/** A part with its hashes. `place` is its value, if the search may continue inside that. */
interface HashedPart {
  readonly part: Part;
  readonly key: Hash;
  readonly value: Hash;
  readonly place: NumberedObject | undefined;
}

/** @throws NotDataError */
export function* outlineOf(state: object, focus: Focus): Steps<Outline> {
  const { graph, keyLists } = yield* withoutBytes(tableOf(state));
  const walk: OutlineWalk = { graph: yield* fold(graph), keyLists, workCount: 0 };
  let place: NumberedObject | undefined = { object: state, row: 0 };
  // Descend from the root to the focus. Each step is given by the hash of a part's key.
  for (const keyHash of focus.keys) {
    const outer: NumberedObject = place;
    const [high, low] = [0, 8].map((at) => Number.parseInt(keyHash.slice(at, at + 8), 16) | 0);
    place = undefined;
    yield* visitParts(walk, outer, (each) => {
      if (each.key.low === low && each.key.high === high) place = each.place;
      return place === undefined;
    });
    if (place === undefined)
      return { kind: 'absent', hash: String(new Hash()), count: 0, parts: [], groups: [] };
  }
  return yield* outlineAt(walk, place, focus);
}

function* outlineAt(walk: OutlineWalk, place: NumberedObject, focus: Focus): Steps<Outline> {
  const groupLength = groupLengthOf(focus);
  const parts: PartOutline[] = [];
  const groups: Hash[] = [];
  let count = 0;
  const kind = yield* visitParts(walk, place, ({ part, key, value, place: inner }) => {
    const position = count++;
    if (position < focus.from || position >= focus.end) return true;
    if (groupLength === 1)
      parts.push([labelOf(part), String(key), String(value), inner !== undefined]);
    else {
      if ((position - focus.from) % groupLength === 0) groups.push(new Hash());
      for (const word of [key.low, key.high, value.low, value.high]) groups.at(-1)?.addWord(word);
    }
    return true;
  });
  const hash = new Hash().reset(walk.graph.lows.at(place.row), walk.graph.highs.at(place.row));
  return { kind, hash: String(hash), count, parts, groups: groups.map(String) };
}

/** Visits the parts of an object until `visit` returns false. @returns the kind of the object */
function* visitParts(
  walk: OutlineWalk,
  place: NumberedObject,
  visit: (part: HashedPart) => boolean,
): Steps<string> {
  const { graph } = walk;
  const row = yield* rowInSteps(place.object, walk.keyLists);
  // An array is an array to a program, whether or not it has holes.
  const kind = row.kind === 'Sparse' ? 'Array' : row.kind;
  const [key, value] = [new Hash(), new Hash()];
  // The row's edges are in the order of those parts that are objects.
  let edge = firstEdgeOf(graph, place.row);
  for (const parts of partsOf(row)) {
    walk.workCount += 256;
    for (const part of parts) {
      key.reset().addPrimitive(part.way);
      value.reset();
      if (!tryHash(walk, key, part.key)) yield* hashText(key, part.key as string);
      let inner: NumberedObject | undefined;
      if (!isObject(part.value)) {
        if (!tryHash(walk, value, part.value)) yield* hashText(value, part.value as string);
        // An object has no edge only if a query has wrongly added it since the graph was made.
      } else if (edge < graph.edgeEnds.at(place.row)) {
        const target = graph.edges.at(edge++);
        if (tryHashRow(graph, value, { from: place.row, target }) && hasParts(part.value))
          inner = { object: part.value, row: target };
      }
      if (!visit({ part, key, value, place: inner })) return kind;
      if (isStepOver(walk)) yield pause;
    }
    if (isStepOver(walk)) yield pause;
  }
  return kind;
}

function isStepOver(walk: OutlineWalk): boolean {
  if (walk.workCount < 2 * stepWork) return false;
  walk.workCount = 0;
  return true;
}

function hasParts(object: object): boolean {
  return !ArrayBuffer.isView(object) && !(object instanceof Date);
}

/**
 * Hashes a reference from the row `from` to the row `target`. Normally that is the target's hash. A
 * reference back into a cycle is hashed by how far back it leads, and the result is false, so that
 * the search does not follow it.
 */
function tryHashRow(
  { serials, positions, sizes, lows, highs }: FoldedGraph,
  hash: Hash,
  { from, target }: { readonly from: number; readonly target: number },
): boolean {
  const isEarlier = (serials[target] as number) <= (serials[from] as number);
  const distance = ((positions[from] as number) - (positions[target] as number)) | 0;
  const size = sizes[target] as number;
  if (isEarlier && (size === 0 || distance < size)) {
    hash.addWord(tags.cycle);
    hash.addWord(distance);
    return false;
  }
  hash.reset(lows.at(target), highs.at(target));
  return true;
}

/** Hashes a primitive. Returns false for a long text, which needs `hashText`. */
function tryHash(walk: OutlineWalk, hash: Hash, value: unknown): boolean {
  const length = typeof value === 'string' ? value.length : 0;
  if (length > sliceLength) return false;
  walk.workCount += 1 + (length >>> 6);
  hash.addPrimitive(value);
  return true;
}

function* hashText(hash: Hash, text: string): Steps {
  hash.textLength(text.length);
  for (let from = 0; from < text.length; from += sliceLength) {
    hash.addCharacters(text, from, Math.min(from + sliceLength, text.length));
    yield pause;
  }
}
