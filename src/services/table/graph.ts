// Computes the digest of a state. A snapshot encodes the state as a table with one *row* per
// object. While it is written, a `Graph` records, outside the heap, which row refers to which, and
// a hash of each row's own keys and values. `fold` then mixes into each row's hash the hashes of
// the rows that it refers to, as in a Merkle tree. The hash of row 0 is the digest.
//
// The digest thus describes the tree that a program sees by following references, and does not tell
// whether two equal parts are one object. It must not, or equal replicas would seem to differ: if
// commands store the same constant twice, that is one object on a replica that has kept running,
// and two on a replica that was restored between the two commands.

import { Hash, tags } from '../data/hash.ts';
import { Integers } from '../data/long-lists.ts';
import { pause, type Steps, stepWork } from '../data/steps.ts';

export interface Graph {
  /** By row: the two halves of its hash. `fold` mixes in the hashes of the rows it refers to. */
  readonly lows: Integers;
  readonly highs: Integers;
  /** By row: the exclusive end of its references in `edges`. */
  readonly edgeEnds: Integers;
  /** The target row of each reference, in the order of rows and cells. */
  readonly edges: Integers;
}

/** A graph in which each row's hash covers all that the row leads to. The arrays are by row. */
export interface FoldedGraph extends Graph {
  /** The order of the first visits, from 1. */
  readonly serials: Int32Array;
  /** The objects before the row in the tree, modulo 2^32. A shared object counts each time. */
  readonly positions: Int32Array;
  /**
   * The number of objects in a closed row's tree; 0 for other rows. A row is *closed* if it is
   * hashed, and no cycle leads from it back to a row that was visited before it. Only a closed
   * row's hash means the same wherever the row occurs, and can be reused for further references.
   */
  readonly sizes: Int32Array;
}

export function newGraph(): Graph {
  const [lows, highs] = [new Integers(), new Integers()];
  return { lows, highs, edgeEnds: new Integers(), edges: new Integers() };
}

/** The position in `edges` of the first reference of a row. */
export function firstEdgeOf({ edgeEnds }: Graph, row: number): number {
  return row === 0 ? 0 : edgeEnds.at(row - 1);
}

/**
 * Hashes the rows depth first, each once. A reference into a cycle has no hash yet, and counts by
 * how far back it leads. The graph must have at least one row, and is changed in place.
 */
export function* fold(graph: Graph): Steps<FoldedGraph> {
  const { lows, highs, edgeEnds, edges } = graph;
  const column = (): Int32Array => new Int32Array(edgeEnds.length);
  const folded = { ...graph, serials: column(), positions: column(), sizes: column() };
  const { serials, positions, sizes } = folded;
  // The stack of the search. By depth: the row, its next edge, and its reach, which is the lowest
  // serial of a row that it leads to and that is not closed (like the low-link of Tarjan's
  // algorithm).
  const [rows, nextEdges, reaches] = [column(), column(), column()];
  const hash = new Hash();
  let [depth, serial, position] = [-1, 0, 0];
  const enter = (row: number): void => {
    depth += 1;
    serial += 1;
    rows[depth] = row;
    nextEdges[depth] = firstEdgeOf(graph, row);
    reaches[depth] = serial;
    serials[row] = serial;
    positions[row] = position;
    position = (position + 1) | 0;
  };
  // Mixes the hash of one reference into that of the row on top of the stack.
  const mixIn = (low: number, high: number, reach: number): void => {
    const row = rows[depth] as number;
    hash.reset(lows.at(row), highs.at(row)).addWord(low);
    hash.addWord(high);
    lows.set(row, hash.low);
    highs.set(row, hash.high);
    reaches[depth] = Math.min(reaches[depth] as number, reach);
  };
  enter(0);
  for (let work = 1; depth >= 0; work++) {
    if (work % (4 * stepWork) === 0) yield pause;
    const row = rows[depth] as number;
    const edge = nextEdges[depth] as number;
    if (edge === edgeEnds.at(row)) {
      // The row has no more references. It is closed unless it leads back to an earlier row.
      const reach = reaches[depth--] as number;
      if (reach === serials[row]) sizes[row] = position - (positions[row] as number) || 1;
      if (depth >= 0) mixIn(lows.at(row), highs.at(row), reach);
      continue;
    }
    nextEdges[depth] = edge + 1;
    const target = edges.at(edge);
    // The target is new, or part of a cycle, or closed, so that its hash can be reused.
    if (serials[target] === 0) enter(target);
    else if (sizes[target] === 0)
      mixIn(tags.cycle, position - (positions[target] as number), serials[target] as number);
    else {
      mixIn(lows.at(target), highs.at(target), serial);
      position = (position + (sizes[target] as number)) | 0;
    }
  }
  return folded;
}

/**
 * A shortest route from the first row to `row`. For each row on the route, last row first, it says
 * which of that row's references to follow. The graph needs only the rows before `row`.
 */
export function* routeTo(graph: Graph, row: number): Steps<Integers> {
  const { edges, edgeEnds } = graph;
  // Rows are numbered in the order of their first references.
  const firstEdges = new Int32Array(row + 1);
  for (let edge = 0, next = 1; next <= row; edge++) {
    if (edges.at(edge) === next) firstEdges[next++] = edge;
    if (edge % stepWork === stepWork - 1) yield pause;
  }
  const route = new Integers();
  for (let child = row, parent = row - 1; child > 0; parent--) {
    const edge = firstEdges[child] as number;
    if (edge >= firstEdgeOf(graph, parent) && edge < edgeEnds.at(parent)) {
      route.push(edge - firstEdgeOf(graph, parent));
      child = parent;
    }
    if (parent % stepWork === stepWork - 1) yield pause;
  }
  return route;
}
