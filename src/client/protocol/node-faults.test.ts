// Keeps the client's list of codes in step with the statuses.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type ErrorCode, errorCatalogue } from '../../base/errors.ts';
import { httpStatusOf } from '../../base/http-errors.ts';
import { nodeFaultCodes } from './node-faults.ts';

test('the faults of a node are the errors with the status 503 that are not retryable', () => {
  const codes = (Object.keys(errorCatalogue) as ErrorCode[]).filter(
    (code) => httpStatusOf[code] === 503 && !errorCatalogue[code].retryable,
  );
  assert.deepEqual(nodeFaultCodes, codes);
});
