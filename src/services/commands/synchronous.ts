// The functions of a definition run between two entries of the log, so none may be asynchronous.

import { types } from 'node:util';
import type { TestRule } from '../../base/option-table.ts';

export function isSynchronous(value: unknown): boolean {
  return typeof value === 'function' && !types.isAsyncFunction(value);
}

export const aSynchronousFunction: TestRule = {
  expected: 'a synchronous function',
  accepts: isSynchronous,
};
