// What the errors of the file system mean for a store.

import assert from 'node:assert/strict';
import { constants } from 'node:os';
import { test } from 'node:test';
import { lacks } from '../../../test/support/needs.ts';
import { isOutOfSpace } from './files.ts';

test('a used-up quota is a full disk, although Node.js has no name for that error', {
  skip: lacks('POSIX'),
}, () => {
  const failure = (code: string, errno: number) => Object.assign(new Error(code), { code, errno });
  assert.equal(isOutOfSpace(failure('UNKNOWN', -constants.errno.EDQUOT)), true);
  assert.equal(isOutOfSpace(failure('ENOSPC', -constants.errno.ENOSPC)), true);
  assert.equal(isOutOfSpace(failure('EIO', -constants.errno.EIO)), false);
  assert.equal(isOutOfSpace(new Error('ENOSPC')), false);
});
