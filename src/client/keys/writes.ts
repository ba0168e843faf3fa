// Puts and deletes: checks a call, waits for its admission, and chooses how it takes effect once.

import { invalidOption } from '../../base/errors.ts';
import type { Imported, ImportOptions, ImportSource, PutOptions, Written } from '../api.ts';
import { whenAdmitted } from '../core/admission.ts';
import { checkedValue, checkKey, checkOptions, writeRules } from '../core/arguments.ts';
import { callServers } from '../core/call-attempts.ts';
import { requestOf, Write, type Writer } from '../core/sessions.ts';
import { type Importer, importKeys } from '../protocol/key-import.ts';
import { keyLines } from '../protocol/key-lines.ts';
import { importRules, putRules } from './options.ts';
import { writeInGroup } from './write-groups.ts';

/** @param body undefined for a delete @throws at once if an argument is not valid */
export function writeOnce(
  writer: Writer,
  key: string,
  body: Write['body'],
  options: PutOptions,
): Promise<Written> {
  checkKey(key);
  checkOptions(options, body === undefined ? writeRules : putRules);
  const { idempotencyKey, ttlMs, lease } = options;
  if (ttlMs !== undefined && lease !== undefined)
    throw invalidOption('lease', 'cannot be given together with ttlMs');
  const write = new Write(key, body, options);
  return whenAdmitted(
    writer,
    'keys',
    options,
    (limits) =>
      idempotencyKey === undefined
        ? writeInGroup(writer, write, limits)
        : callServers(writer, requestOf(write, idempotencyKey, undefined), limits),
    () => writer.servers.keyLeaders?.rangeOf(key),
  );
}

export async function importLines(
  writer: Writer,
  source: ImportSource,
  options: ImportOptions,
): Promise<Imported> {
  checkOptions(options, importRules);
  const { onProgress, ...limits } = options;
  const put: Importer['put'] = ({ key, value }, ttlMs) =>
    writeOnce(writer, key, checkedValue(value), { ...limits, ttlMs });
  const remove: Importer['delete'] = async (key) => await writeOnce(writer, key, undefined, limits);
  return await importKeys({ put, delete: remove, nowMs: Date.now, onProgress }, keyLines(source));
}
