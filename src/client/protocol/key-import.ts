// Writes the keys of an import, for the client and for the server. One batch is written after the
// other, so the last line of a key wins, and an error can say up to which line all is written. A
// line that has already expired deletes its key, as it would have if it had been written a moment
// earlier. This also deletes a key that existed before the import; avoiding that would mean
// remembering every imported key.

import { isKommanderError, type KommanderError, UntypedKommanderError } from '../../base/errors.ts';
import type { Imported } from '../api.ts';
import type { KeyLine } from './key-lines.ts';
import { keyTtls } from './lifetimes.ts';
import { type InputPosition, placeText } from './text-lines.ts';

export interface Importer {
  put(line: KeyLine, ttlMs: number | undefined): Promise<unknown>;
  /** May fail with KEY_NOT_FOUND. */
  delete(key: string): Promise<unknown>;
  /** Milliseconds since 1970. */
  nowMs(): number;
  readonly onProgress?: ((soFar: Imported) => void) | undefined;
}

/** @throws what reading or writing throws, with `details.line`: all before it is written */
export async function importKeys(
  importer: Importer,
  batches: AsyncIterable<readonly KeyLine[]> | Iterable<readonly KeyLine[]>,
): Promise<Imported> {
  let [written, skipped] = [0, 0];
  let last: InputPosition | undefined;
  try {
    for await (const batch of batches) {
      const nowMs = importer.nowMs();
      const unleased = batch.filter(({ leased }) => !leased);
      await writeBatch(importer, unleased, nowMs);
      const liveCount = unleased.filter((each) => !isExpired(each, nowMs)).length;
      last = batch.at(-1);
      written += liveCount;
      skipped += batch.length - liveCount;
      importer.onProgress?.({ written, skipped });
    }
  } catch (error) {
    if (!isKommanderError(error, 'INVALID_LINE') || last === undefined) throw error;
    const message = `${error.message}. The ${unitOf(last)} before it are written`;
    throw stoppedAt(error.details.line, error, message);
  }
  return { written, skipped };
}

async function writeBatch(
  importer: Importer,
  batch: readonly KeyLine[],
  nowMs: number,
): Promise<void> {
  const last = [...new Map(batch.map((each) => [each.key, each])).values()];
  const outcomes = await Promise.allSettled(
    last.map((each) =>
      isExpired(each, nowMs)
        ? importer.delete(each.key).catch(ignoreAbsence)
        : importer.put(each, each.expiresAt && Math.min(each.expiresAt - nowMs, keyTtls.max)),
    ),
  );
  const failed = outcomes.find((each) => each.status === 'rejected');
  if (failed === undefined) return;
  const error: unknown = failed.reason;
  if (!isKommanderError(error)) throw error;
  const first: InputPosition = batch[0] ?? { line: 1 };
  const message = `${error.message}. The ${unitOf(first)} before ${placeText(first)} are written, and perhaps some later ones; the import can be repeated`;
  throw stoppedAt(first.line, error, message);
}

function unitOf({ item }: InputPosition): string {
  return item === undefined ? 'lines' : 'items';
}

function isExpired({ expiresAt = Infinity }: KeyLine, nowMs: number): boolean {
  return expiresAt <= nowMs;
}

function ignoreAbsence(error: unknown): void {
  if (!isKommanderError(error, 'KEY_NOT_FOUND')) throw error;
}

function stoppedAt(line: number, { code, details }: KommanderError, text: string): KommanderError {
  const options = { code, details: { ...details, line }, mayHaveCommitted: true };
  return new UntypedKommanderError(text, options);
}
