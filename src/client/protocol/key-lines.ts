// Keys as JSON lines: what an export writes, and what an import reads, in the client and in the
// server. An import also reads a JSON array of such objects, and what `etcdctl get -w json` prints.
// A file may have passed through an editor or a shell of any system. The contract is
// docs/server/ranges.md.

import { MalformedBytesError, utf8Bytes, utf8Text } from '../../base/bytes.ts';
import { KommanderError } from '../../base/errors.ts';
import { isObject } from '../../base/plain-object.ts';
import { escapeControlCharacters, jsonProblemOf, shownJson } from '../../base/shown-json.ts';
import type { Expiry, ImportSource } from '../api.ts';
import { bytesIn, type Fields } from './answers.ts';
import type { ValueFields } from './batch.ts';
import { beginsDocument, JsonCutter } from './json-items.ts';
import { isBase64, keyValueLimits } from './limits.ts';
import {
  badLine,
  type InputPosition,
  LineCutter,
  type TextItem,
  textPieces,
} from './text-lines.ts';

/** The lines of an import that are written at the same time, and about their characters. */
export const importBatch = { linesMax: 1_000, charsMax: 4_194_304 } as const;

export interface KeyLine extends Expiry, InputPosition {
  readonly key: string;
  readonly value: string | Uint8Array;
}

/** The fields of a line. `knownNames` adds four fields of a listing, which an import ignores. */
const fieldNames = ['key', 'value', 'valueBase64', 'expiresAt', 'leased'];
const knownNames = new Set([...fieldNames, 'partition', 'index', 'term', 'bytes']);
/**
 * Rejects times given in seconds: this is 1973 in milliseconds, but far in the future in seconds.
 */
const expiresAtMin = 1e11;
/** A file that begins with more blanks than this is taken to be one of lines. */
const headLengthMax = 1_024;

/** The line of a key; none for a key of a lease, which has no meaning without its owner. */
export function exportLine(listed: { readonly key: string } & ValueFields & Expiry): string {
  const { key, value, valueBase64, expiresAt, leased } = listed;
  return leased
    ? ''
    : `${escapeControlCharacters(JSON.stringify({ key, value, valueBase64, expiresAt }))}\n`;
}

/**
 * The keys of a file, in batches. The lines before a bad one come first.
 * @throws INVALID_LINE
 */
export async function* keyLines(source: ImportSource): AsyncGenerator<readonly KeyLine[], void> {
  let batch: KeyLine[] = [];
  let chars = 0;
  // etcd omits an empty value, and `--keys-only` omits all values. Importing such a listing would
  // empty every key, so no batch is yielded until at least one value has been seen.
  let hasValues = false;
  let valueless: InputPosition | undefined;
  try {
    for await (const items of itemsOf(source)) {
      for (const { text, isOfEtcd, ...position } of items) {
        const fields = objectIn(position, text);
        if (!isOfEtcd && isEtcdEnvelope(fields)) continue;
        const isEncoded = isOfEtcd || 'mod_revision' in fields;
        const found = keyLineOf(position, isEncoded ? fieldsOfEtcd(position, fields) : fields);
        hasValues ||= !isEncoded || typeof fields.value === 'string';
        valueless = hasValues ? undefined : (valueless ?? (found.leased ? undefined : position));
        batch.push(found);
        chars += text.length;
        if (batch.length < importBatch.linesMax && chars < importBatch.charsMax) continue;
        if (valueless !== undefined) throw lacksValues(valueless);
        yield batch;
        [batch, chars] = [[], 0];
      }
    }
  } catch (error) {
    if (error instanceof KommanderError && batch.length > 0 && !valueless) yield batch;
    throw error;
  }
  if (valueless !== undefined) throw lacksValues(valueless);
  if (batch.length > 0) yield batch;
}

/** The lines or the items of each piece, lazily. The beginning of the file tells which it has. */
async function* itemsOf(source: ImportSource): AsyncGenerator<Iterable<TextItem>, void> {
  let cutter: LineCutter | JsonCutter | undefined;
  let head = '';
  let malformed: MalformedBytesError | undefined;
  const chosen = (): LineCutter | JsonCutter =>
    beginsDocument(head) ? new JsonCutter() : new LineCutter();
  try {
    for await (const piece of textPieces(source)) {
      if (cutter !== undefined) {
        yield cutter.itemsOf(piece);
        continue;
      }
      head += piece;
      if (head.length < headLengthMax && !/\S.{15}/s.test(head)) continue;
      cutter = chosen();
      yield cutter.itemsOf(head);
    }
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
    malformed = error;
  }
  if (cutter === undefined) {
    cutter = chosen();
    yield cutter.itemsOf(head);
  }
  if (malformed !== undefined) throw badLine({ line: cutter.line }, malformed.message);
  yield cutter.end();
}

/** What is left of an answer of etcd when its keys are taken out. */
function isEtcdEnvelope({ header, kvs, count: _count, more: _more, ...others }: Fields): boolean {
  const hasKeys = Array.isArray(kvs) ? kvs.length > 0 : (kvs ?? undefined) !== undefined;
  return (header ?? kvs) !== undefined && !hasKeys && Object.keys(others).length === 0;
}

/** Key and value are in base64. The revisions mean nothing in another store. */
function fieldsOfEtcd(position: InputPosition, { key, value, lease }: Fields): Fields {
  const valueBase64 = value ?? '';
  if (!isBase64(key) || !isBase64(valueBase64))
    throw badLine(position, '"key" and "value" of etcd must be base64 with padding');
  try {
    const text = utf8Text(bytesIn({ valueBase64: key }) ?? new Uint8Array(0));
    return { key: text, valueBase64, leased: Number(lease ?? 0) !== 0 };
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
    throw badLine(
      position,
      `the key ${shownJson(key, 64)} is not UTF-8, which all keys must be here`,
    );
  }
}

function lacksValues(position: InputPosition): KommanderError {
  return badLine(
    position,
    `the keys have no values: run etcdctl without --keys-only, or, if they are empty, say so with jq '.kvs[].value //= ""'`,
  );
}

function keyLineOf(position: InputPosition, fields: Fields): KeyLine {
  for (const name in fields) {
    if (knownNames.has(name)) continue;
    throw badLine(
      position,
      `unknown field ${shownJson(name, 64)}; valid: ${fieldNames.join(', ')}`,
    );
  }
  const { key } = fields;
  const { keyBytesMax } = keyValueLimits;
  if (typeof key !== 'string' || key === '' || !fits(key, keyBytesMax))
    throw badLine(position, `"key" must be a string of 1 to ${keyBytesMax} bytes of UTF-8`);
  return { ...position, key, value: valueIn(position, fields), ...expiryIn(position, fields) };
}

function objectIn(position: InputPosition, text: string): Fields {
  const advice = `each ${position.item ? 'item' : 'line'} must be one whole object, such as {"key":"a","value":"b"}`;
  let parsed: unknown;
  let reason = '';
  try {
    parsed = JSON.parse(text);
  } catch (error) {
    if (!(error instanceof SyntaxError)) throw error;
    reason = ` (${jsonProblemOf(error)})`;
  }
  if (isObject(parsed) && !Array.isArray(parsed)) return parsed;
  if (text.startsWith('['))
    throw badLine(
      position,
      `it begins an array in a file of lines; convert that part with jq -c '.[]'`,
    );
  if (text === '{') throw badLine(position, `${advice}; convert the file with jq -c .`);
  throw badLine(position, `it is not a JSON object${reason}; ${advice}`);
}

/** Tools that write tables as JSON put `null` in place of an absent field. */
function valueIn(position: InputPosition, fields: Fields): string | Uint8Array {
  const [value, valueBase64] = [fields.value ?? undefined, fields.valueBase64 ?? undefined];
  if ((value === undefined) === (valueBase64 === undefined))
    throw badLine(position, 'it needs either "value" or "valueBase64"');
  if (valueBase64 !== undefined && !isBase64(valueBase64))
    throw badLine(position, '"valueBase64" must be base64 with padding');
  if (value !== undefined && (typeof value !== 'string' || !value.isWellFormed()))
    throw badLine(position, '"value" must be a string without lone surrogates; put JSON in quotes');
  const found = value ?? bytesIn({ valueBase64 });
  const { valueBytesMax } = keyValueLimits;
  if (found !== undefined && fits(found, valueBytesMax)) return found;
  throw badLine(position, `the value has more than ${valueBytesMax} bytes`);
}

function expiryIn(position: InputPosition, { expiresAt, leased }: Fields): Expiry | undefined {
  if (typeof (leased ?? false) !== 'boolean')
    throw badLine(position, '"leased" must be true or false');
  if (leased === true) return { leased };
  if (expiresAt === undefined || expiresAt === null) return undefined;
  if (typeof expiresAt === 'number' && Number.isSafeInteger(expiresAt) && expiresAt >= expiresAtMin)
    return { expiresAt };
  const found = shownJson(expiresAt, 64);
  throw badLine(position, `"expiresAt" must be whole milliseconds since 1970, but is ${found}`);
}

function fits(value: string | Uint8Array, bytesMax: number): boolean {
  if (typeof value !== 'string') return value.byteLength <= bytesMax;
  if (!value.isWellFormed()) return false;
  return 3 * value.length <= bytesMax || utf8Bytes(value).byteLength <= bytesMax;
}
