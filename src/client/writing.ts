// Puts and deletes: checks a call, waits for its admission, and chooses how it takes effect once.

import { whenAdmitted } from './admission.ts';
import type { WriteOptions, Written } from './api.ts';
import { checkKey, checkOptions, writeRules } from './arguments.ts';
import { callServers } from './calling.ts';
import { writeInGroup } from './grouping.ts';
import { requestOf, Write, type Writer } from './sessions.ts';

/** @param body undefined for a delete @throws at once if an argument is not valid */
export function writeOnce(
  writer: Writer,
  key: string,
  body: Write['body'],
  options: WriteOptions,
): Promise<Written> {
  checkKey(key);
  checkOptions(options, writeRules);
  const { ifIndex, idempotencyKey } = options;
  const write = new Write(key, body, ifIndex);
  return whenAdmitted(writer, options, (limits) =>
    idempotencyKey === undefined
      ? writeInGroup(writer, write, limits)
      : callServers(writer, requestOf(write, idempotencyKey, undefined), limits),
  );
}
