// The rule for the id of a command's caller, which tokens, the client and the log share.

import type { TestRule } from './option-table.ts';

export function isCallerId(id: unknown): id is string {
  return typeof id === 'string' && id !== '' && id.length <= 255 && id.isWellFormed();
}

export const aCallerId: TestRule = {
  expected: 'a text of 1 to 255 characters',
  accepts: isCallerId,
};
