// A snapshot of a database is a copy of its file, read once from start to end. On the way, this
// file checks how the pages fit together, so that damage is not passed on, and erases their unused
// bytes, so that no deleted row reaches a backup. The rules are: every page has one use, the leaves
// of a tree have one depth and ascending rowids, a chain of overflow pages has the length of its
// record, and an index has an entry for each row.
//
// In the order of the file, a page may come before the page that points to it. So `begin` first
// reads the interior pages of all B-trees, and SQLite's pointer maps
// (https://sqlite.org/fileformat2.html, 1.8), which give the kind and the parent of every page.
// `checkChunk` then takes the pages in order, and `end` checks the totals. The pointer maps are not
// trusted: each of their entries must be confirmed by exactly one pointer in another page.

import { must } from '../../base/assert.ts';
import {
  checkAndErase,
  overflowBytes,
  pageBytes,
  type RowidRange,
  requireRule,
} from './b-tree-page.ts';

/** A table or an index, as the schema describes it. */
export interface Tree {
  readonly root: number;
  readonly hasRowids: boolean;
  /** The root of the table, if this is an index with an entry for each of its rows. */
  readonly tableRoot: number | undefined;
}

/** Reads a page into a new buffer. */
export type PageReader = (number: number) => Promise<Buffer>;

interface TreeTally extends Tree {
  /** Known from the first leaf on. */
  leafDepth: number | undefined;
  entryCount: number;
}

/** The types in a pointer map. It has no entry for itself, nor for the page with SQLite's locks. */
const kinds = { none: 0, root: 1, free: 2, firstOverflow: 3, laterOverflow: 4, child: 5 };
/** A page is `referenced` once a pointer to it is seen, and `visited` once it is checked. */
const stages = { unreferenced: 0, referenced: 1, visited: 2 };
const entriesPerMap = Math.floor(pageBytes / 5);
const lockPage = 2 ** 30 / pageBytes + 1;
/** Interior pages that are read at a time. */
const readsMax = 8;
const allRowids: RowidRange = { min: -(2n ** 63n), max: 2n ** 63n - 1n };

/** It takes 26 bytes for each page. Its methods throw `MalformedBytesError`. */
export class PageGraph {
  readonly #pageCount: number;
  readonly #read: PageReader;
  readonly #trees = new Map<number, TreeTally>();
  /** These are indexed by the number of a page, which begins at 1. */
  readonly #kinds: Uint8Array;
  readonly #parents: Uint32Array;
  readonly #stages: Uint8Array;
  readonly #minRowids: BigInt64Array;
  readonly #maxRowids: BigInt64Array;
  /** For the first page of a chain, the bytes in the chain. */
  readonly #chainBytes: Uint32Array;
  #unreferencedCount = 0;
  /** The overflow pages seen so far that are not yet part of a completed chain. */
  #unchainedCount = 0;

  constructor(pageCount: number, read: PageReader) {
    this.#pageCount = pageCount;
    this.#read = read;
    this.#kinds = new Uint8Array(pageCount + 1);
    this.#parents = new Uint32Array(pageCount + 1);
    this.#stages = new Uint8Array(pageCount + 1);
    this.#minRowids = new BigInt64Array(pageCount + 1);
    this.#maxRowids = new BigInt64Array(pageCount + 1);
    this.#chainBytes = new Uint32Array(pageCount + 1);
  }

  /** Reads the pointer maps, the list of free pages and the interior pages of all trees. */
  async begin(header: Buffer, trees: readonly Tree[]): Promise<void> {
    await this.#loadMaps();
    await this.#loadFreeList(header);
    const lastRoot = trees.reduce((last, { root }) => Math.max(last, root), 0);
    requireRule(lastRoot === header.readUInt32BE(52), 'the header names the last root');
    for (const tree of trees) {
      this.#trees.set(tree.root, { ...tree, leafDepth: undefined, entryCount: 0 });
      this.#notePointerTo(tree.root, { kind: kinds.root, parent: 0, rowids: allRowids });
      await this.#loadInterior(tree.root);
    }
  }

  /** Checks the consecutive pages in `chunk`, and overwrites their unused bytes with zeros. */
  async checkChunk(chunk: Buffer, firstNumber: number): Promise<void> {
    const overflows: [Buffer, number][] = [];
    for (let at = 0, number = firstNumber; at < chunk.byteLength; at += pageBytes, number++) {
      const page = chunk.subarray(at, at + pageBytes);
      const kind = this.#kinds[number];
      if (kind === kinds.root || kind === kinds.child) this.#visit(page, number);
      else if (kind === kinds.free) page.fill(0, this.#usedBytesOfFree(page, number));
      else if (kind !== kinds.none) overflows.push([page, number]);
    }
    // Overflow pages come last, because the cell that owns a chain is often a few pages after it.
    for (const [page, number] of overflows) {
      this.#unchainedCount += 1;
      const next = page.readUInt32BE(0);
      if (next === 0) page.fill(0, 4 + (await this.#endChain(number)));
      else this.#notePointerTo(next, { kind: kinds.laterOverflow, parent: number });
    }
  }

  /** Called when all pages have passed. */
  end(): void {
    requireRule(this.#unreferencedCount === 0, 'every page has a use');
    requireRule(this.#unchainedCount === 0, 'every overflow page belongs to a cell');
    for (const { tableRoot, entryCount } of this.#trees.values()) {
      const rowCount = tableRoot && this.#trees.get(tableRoot)?.entryCount;
      requireRule(entryCount === (rowCount ?? entryCount), 'an index has an entry for each row');
    }
  }

  async #loadMaps(): Promise<void> {
    this.#kinds[1] = kinds.root;
    this.#unreferencedCount = 1;
    for (let mapNumber = 2; mapNumber < this.#pageCount; mapNumber += entriesPerMap + 1) {
      const map = await this.#read(mapNumber);
      const last = Math.min(mapNumber + entriesPerMap, this.#pageCount);
      for (let number = mapNumber + 1, at = 0; number <= last; number++, at += 5) {
        if (number === lockPage) continue;
        this.#kinds[number] = map.readUInt8(at);
        this.#parents[number] = map.readUInt32BE(at + 1);
        this.#unreferencedCount += 1;
      }
    }
  }

  async #loadFreeList(header: Buffer): Promise<void> {
    const free = { kind: kinds.free, parent: 0 };
    let freeCount = 0;
    for (let number = header.readUInt32BE(32); number !== 0;) {
      this.#notePointerTo(number, free);
      this.#stages[number] = stages.visited;
      const trunk = await this.#read(number);
      const end = this.#usedBytesOfFree(trunk, number);
      for (let at = 8; at < end; at += 4) this.#notePointerTo(trunk.readUInt32BE(at), free);
      freeCount += 1 + trunk.readUInt32BE(4);
      number = trunk.readUInt32BE(0);
    }
    requireRule(freeCount === header.readUInt32BE(36), 'the header counts the free pages');
  }

  /** Only the trunks of the free list have content, and only they are visited. */
  #usedBytesOfFree(page: Buffer, number: number): number {
    const usedBytes = this.#stages[number] === stages.visited ? 8 + 4 * page.readUInt32BE(4) : 0;
    requireRule(usedBytes <= pageBytes, 'a list of free pages ends within its page');
    return usedBytes;
  }

  /** Walks down a tree. Once one leaf has shown the depth of all, no further leaves are read. */
  async #loadInterior(root: number): Promise<void> {
    for (const waiting = [root]; waiting.length > 0;) {
      const numbers = waiting.splice(-readsMax).filter((number) => {
        const { tree, depth } = this.#positionOf(number);
        return depth !== tree.leafDepth;
      });
      const pages = await Promise.all(numbers.map((number) => this.#read(number)));
      for (const [at, page] of pages.entries())
        waiting.push(...this.#visit(page, numbers[at] as number));
    }
  }

  /** A page may be visited again, but counts once. @returns its children, if they must be read */
  #visit(page: Buffer, number: number): readonly number[] {
    const { tree, depth } = this.#positionOf(number);
    const rowids = tree.hasRowids
      ? { min: this.#minRowids[number] as bigint, max: this.#maxRowids[number] as bigint }
      : undefined;
    const { isLeaf, cellCount, children, overflows } = checkAndErase(page, number, rowids);
    if (isLeaf) tree.leafDepth ??= depth;
    requireRule(isLeaf === (depth === tree.leafDepth), 'the leaves of a tree have one depth');
    requireRule(cellCount > 0 || number === 1 || (isLeaf && depth === 0), 'only a root is empty');
    if (this.#stages[number] === stages.visited) return [];
    this.#stages[number] = stages.visited;
    if (isLeaf || !tree.hasRowids) tree.entryCount += cellCount;
    for (const overflow of overflows) {
      this.#notePointerTo(overflow.number, { kind: kinds.firstOverflow, parent: number });
      this.#chainBytes[overflow.number] = overflow.byteCount;
    }
    for (const child of children)
      this.#notePointerTo(child.number, {
        kind: kinds.child,
        parent: number,
        rowids: child.rowids,
      });
    return depth + 1 === tree.leafDepth ? [] : children.map((child) => child.number);
  }

  #positionOf(number: number): { readonly tree: TreeTally; readonly depth: number } {
    const kind = this.#kinds[number];
    requireRule(kind === kinds.root || kind === kinds.child, 'a cell is in a tree');
    requireRule(this.#stages[number] !== stages.unreferenced, 'every page has a use');
    // This loop terminates, because a page is referred to only after its parent.
    let [root, depth] = [number, 0];
    for (; this.#kinds[root] === kinds.child; depth++) root = this.#parents[root] as number;
    return {
      tree: must(this.#trees.get(root), 'the parents of a page have referred to it'),
      depth,
    };
  }

  /**
   * Follows a chain of overflow pages back from its last page, and checks its length against the
   * record that owns it. @returns the bytes of payload in the last page
   */
  async #endChain(last: number): Promise<number> {
    let [first, length] = [last, 1];
    for (; this.#kinds[first] === kinds.laterOverflow; length++) {
      requireRule(length < this.#pageCount, 'a chain has a beginning');
      first = this.#parents[first] as number;
    }
    requireRule(this.#kinds[first] === kinds.firstOverflow, 'a chain has a beginning');
    const owner = this.#parents[first] as number;
    // The page with the record has not passed yet, so read it now to learn the record's length.
    if (this.#stages[owner] === stages.referenced) this.#visit(await this.#read(owner), owner);
    const lastBytes = (this.#chainBytes[first] as number) - (length - 1) * overflowBytes;
    requireRule(
      lastBytes > 0 && lastBytes <= overflowBytes,
      'a chain has the length of its record',
    );
    this.#unchainedCount -= length;
    return lastBytes;
  }

  #notePointerTo(
    number: number,
    { kind, parent, rowids }: { kind: number; parent: number; rowids?: RowidRange | undefined },
  ): void {
    const isMapped = this.#kinds[number] === kind && this.#parents[number] === parent;
    requireRule(isMapped, 'a pointer agrees with the pointer map');
    requireRule(this.#stages[number] === stages.unreferenced, 'no page has two uses');
    this.#stages[number] = stages.referenced;
    this.#unreferencedCount -= 1;
    if (rowids === undefined) return;
    this.#minRowids[number] = rowids.min;
    this.#maxRowids[number] = rowids.max;
  }
}
