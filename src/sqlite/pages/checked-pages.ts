// Reads a database's file once for a snapshot: its pages are checked, and cleared of the remains of
// deleted rows, as they pass. `VACUUM INTO` and `quick_check` do the same with a temporary copy and
// several reads (`../copies.ts`). Only they decide whether a file is damaged, and they handle the
// files that are refused here. So a refusal says only that a file is not known to be intact.

import { assert } from '../../base/assert.ts';
import { MalformedBytesError } from '../../base/bytes.ts';
import { sqliteCodeOf } from '../../wal/directory/node-sqlite.ts';
import { type Disk, inlineDisk } from '../disk.ts';
import { columnsMax, pageBytes, requireRule } from './b-tree-page.ts';
import { PageGraph, type Tree } from './page-graph.ts';

export const pageLimits = {
  /** What is read and checked in one turn of the event loop. */
  chunkPages: 256,
  /** 32 GiB, whose graph takes 208 MiB of memory. */
  pagesMax: 8_388_608,
  /** With a larger share of free pages, a copy without them is worth its cost. */
  freeShareMax: 0.25,
};

/** A database's file that has all commits, and does not change while it is read. */
export interface FrozenFile {
  /** The URI by which SQLite opens the file without its write-ahead log. */
  readonly uri: string;
  readonly descriptor: number;
  readonly byteCount: number;
  readonly read: Disk['read'];
}

/** The size of pages, write-ahead logging, no reserved bytes, and the usual sizes of payloads. */
const expectedFormat = Buffer.from([pageBytes >> 8, 0, 2, 2, 0, 64, 32, 32]);

/** A table without rowids is described as an index too. */
const treesQuery = `
  SELECT json_group_array(json_array(
    rootpage,
    (SELECT count(*) FROM pragma_index_xinfo(tree.name)),
    (SELECT count(*) FROM pragma_table_xinfo(tree.name)),
    (SELECT owner.rootpage FROM sqlite_schema AS owner, pragma_index_list(owner.name) AS list
      WHERE owner.type = 'table' AND owner.name = tree.tbl_name COLLATE NOCASE
        AND list.name = tree.name AND NOT list.partial)
  )) AS trees FROM sqlite_schema AS tree WHERE rootpage > 0`;

/** Reads one database for its snapshots, until its file is refused once. */
export class PageReader {
  #hasRefused = false;

  /** Yields `checkedPages`. @returns how much of the file it has yielded */
  async *tryRead(file: FrozenFile): AsyncGenerator<Uint8Array, 'none' | 'some' | 'all'> {
    if (this.#hasRefused) return 'none';
    let hasBegun = false;
    try {
      for await (const chunk of checkedPages(file)) {
        hasBegun = true;
        yield chunk;
      }
      return hasBegun ? 'all' : 'none';
    } catch (error) {
      if (!(error instanceof MalformedBytesError)) throw error;
      this.#hasRefused = true;
      return hasBegun ? 'some' : 'none';
    }
  }
}

/**
 * The bytes of the file, in chunks that share one buffer. They are valid only if the iteration ends
 * without an error. There is no chunk if this way of reading does not suit the file.
 *
 * @throws MalformedBytesError the file may be damaged
 */
export async function* checkedPages(file: FrozenFile): AsyncGenerator<Uint8Array> {
  const pageCount = file.byteCount / pageBytes;
  const readPage = (number: number): Promise<Buffer> =>
    readPagesInto(file, Buffer.allocUnsafe(pageBytes), number);
  const header = await readPage(1);
  const trees = isSuitable(header, pageCount) ? await treesOf(file.uri) : undefined;
  if (trees === undefined) return;
  const graph = new PageGraph(pageCount, readPage);
  await graph.begin(header, trees);
  const buffer = Buffer.allocUnsafeSlow(Math.min(pageLimits.chunkPages, pageCount) * pageBytes);
  for (let number = 1; number <= pageCount;) {
    const count = Math.min(pageLimits.chunkPages, pageCount + 1 - number);
    const chunk = await readPagesInto(file, buffer.subarray(0, count * pageBytes), number);
    await graph.checkChunk(chunk, number);
    number += count;
    if (number > pageCount) graph.end();
    yield chunk;
  }
}

/**
 * Whether this way of reading supports the file. It needs pointer maps, which only a database with
 * auto-vacuum has. Its header then has the largest root page at offset 52.
 */
function isSuitable(header: Buffer, pageCount: number): boolean {
  return (
    expectedFormat.equals(header.subarray(16, 24)) &&
    header.readUInt32BE(28) === pageCount &&
    pageCount <= pageLimits.pagesMax &&
    header.readUInt32BE(36) <= pageLimits.freeShareMax * pageCount &&
    header.readUInt32BE(52) > 0
  );
}

/** A new connection parses the schema that is in the file, and not one that it has cached. */
async function treesOf(uri: string): Promise<Tree[] | undefined> {
  const rows = await inlineDisk.run(uri, [treesQuery]).catch((error: unknown) => {
    if (sqliteCodeOf(error) === undefined) throw error;
  });
  if (rows === undefined) return undefined;
  const trees: Tree[] = [{ root: 1, hasRowids: true, tableRoot: undefined }];
  const described = JSON.parse(rows[0]?.trees as string) as [number, number, number, number?][];
  for (const [root, indexColumnCount, tableColumnCount, tableRoot] of described) {
    if (Math.max(indexColumnCount, tableColumnCount) > columnsMax) return undefined;
    trees.push({ root, hasRowids: indexColumnCount === 0, tableRoot: tableRoot ?? undefined });
  }
  return trees;
}

async function readPagesInto(
  file: FrozenFile,
  buffer: Buffer,
  firstNumber: number,
): Promise<Buffer> {
  assert(firstNumber >= 1, 'pages are numbered from 1');
  for (let at = 0; at < buffer.byteLength;) {
    const position = (firstNumber - 1) * pageBytes + at;
    const byteCount = await file.read(file.descriptor, buffer.subarray(at), position);
    requireRule(byteCount > 0, 'it has all of its pages');
    at += byteCount;
  }
  return buffer;
}
