// Reads the answer of `POST /v1/sql/export`. It ends without an error only if the node has said
// that the export is complete.

import { isKommanderError, KommanderError } from '../../base/errors.ts';
import { errorIn } from '../../client/protocol/answers.ts';
import type {
  ExportCell,
  ExportHead,
  ExportSection,
} from '../../http/operators/services/exports.ts';

/** The first line (it has `shape`), the start of a table (it has `table`), or a row. */
export type ExportLine = ExportHead | ExportSection | readonly ExportCell[];

/** Takes the lines of an export, and makes a file of them. */
export interface ExportWriter {
  write(lines: readonly ExportLine[]): void | Promise<void>;
  /** Called after the last line. */
  finish(): void;
  /** Called in any case. */
  close(): void;
}

/**
 * Yields the complete lines of each chunk. A node that fails in mid-stream sends a NUL byte and
 * then its error. @throws TRANSPORT_FAILED, or the node's error
 */
export async function* exportLines(
  body: AsyncIterable<Uint8Array>,
  url: string,
): AsyncGenerator<ExportLine[]> {
  let chunks: Uint8Array[] = [];
  let isComplete = false;
  let cause: unknown;
  try {
    for await (const chunk of body) {
      const end = chunk.lastIndexOf(10) + 1;
      chunks.push(end === 0 ? chunk : chunk.subarray(0, end - 1));
      if (end === 0) continue;
      const [text = '', failure] = Buffer.concat(chunks).toString().split('\0');
      if (failure !== undefined) throw errorIn(url, 500, failure);
      chunks = [chunk.subarray(end)];
      const lines = text.split('\n').map((line) => JSON.parse(line) as ExportLine);
      isComplete = 'isComplete' in (lines.at(-1) ?? {});
      yield isComplete ? lines.slice(0, -1) : lines;
    }
  } catch (error) {
    if (isKommanderError(error)) throw error;
    cause = error;
  }
  if (!isComplete)
    throw new KommanderError(`the connection to ${url} was lost`, {
      code: 'TRANSPORT_FAILED',
      cause,
    });
}
