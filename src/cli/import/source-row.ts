// A checked row of an import, and the compact form in which a temporary file keeps it.

import { hasSameItems } from '../../base/same-items.ts';
import type { Row } from './cells.ts';

/** A row with what an import must know of it. */
export interface SourceRow extends Omit<Row, 'texts'> {
  /** Its place in the order in which the file's rows are inserted, from 1. */
  readonly number: number;
  /** The hash of its key, which decides its range. */
  readonly hash: number;
  /** A hash of its fields, below `digestEnd`. It does not depend on the table's types. */
  readonly digest: number;
  /** Its size in a batch. */
  readonly bytes: number;
  /** Whether it must be inserted in one statement with the next row (`order.ts`). */
  readonly isJoined?: boolean | undefined;
}

/** Rows without the names of their fields. The columns are left out if the row before has them. */
export type PackedBlock = readonly PackedRow[];
type PackedRow = readonly [
  line: number,
  hash: number,
  digest: number,
  bytes: number,
  key: SourceRow['key'],
  values: SourceRow['values'],
  rare?: Partial<Pick<SourceRow, 'columns' | 'objection' | 'isJoined'>>,
];

/** The rows must have consecutive numbers, which are not kept. */
export function packed(rows: readonly SourceRow[]): PackedBlock {
  let before: readonly string[] = [];
  return rows.map(({ line, hash, digest, bytes, key, values, columns, objection, isJoined }) => {
    const isAlike = hasSameItems(columns, before);
    before = columns;
    return isAlike && objection === undefined && !isJoined
      ? [line, hash, digest, bytes, key, values]
      : [
          line,
          hash,
          digest,
          bytes,
          key,
          values,
          { ...(!isAlike && { columns }), objection, isJoined },
        ];
  });
}

/** @param countBefore the number of rows in all earlier blocks */
export function unpacked(block: PackedBlock, countBefore: number): SourceRow[] {
  let columns: readonly string[] = [];
  return block.map(([line, hash, digest, bytes, key, values, rare], at) => {
    columns = rare?.columns ?? columns;
    const [number, objection, isJoined] = [countBefore + at + 1, rare?.objection, rare?.isJoined];
    return { number, line, columns, values, key, objection, hash, digest, bytes, isJoined };
  });
}
