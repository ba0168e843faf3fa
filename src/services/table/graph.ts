// Computes the digest of a state, which a snapshot encodes as a table with one row per object. The
// graph records which row refers to which, with a hash of each row's own cells, outside the heap.
// Folding this graph gives the digest of a state. The digest is the hash of the tree that a program
// sees by following references, so it does not tell whether two equal parts are one object. It must
// not: a constant that `apply` stores is one object before a restore, and two objects after it.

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
   * The number of objects in a closed row's tree; 0 for other rows. A row is closed if it leads to
   * no row that was still being hashed at its first visit. Only a closed row's hash means the same
   * wherever the row occurs.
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
  // By depth: the row, its next edge, and the lowest serial of an open row that it leads to.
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
  const add = (low: number, high: number, reach: number): void => {
    const row = rows[depth] as number;
    hash.reset(lows.at(row), highs.at(row)).word(low);
    hash.word(high);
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
      const reach = reaches[depth--] as number;
      if (reach === serials[row]) sizes[row] = position - (positions[row] as number) || 1;
      if (depth >= 0) add(lows.at(row), highs.at(row), reach);
      continue;
    }
    nextEdges[depth] = edge + 1;
    const target = edges.at(edge);
    if (serials[target] === 0) enter(target);
    else if (sizes[target] === 0)
      add(tags.cycle, position - (positions[target] as number), serials[target] as number);
    else {
      add(lows.at(target), highs.at(target), serial);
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
