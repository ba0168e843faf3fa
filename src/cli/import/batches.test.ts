// An import reads the next batch while one is on its way, and sends none after a failure.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { type TestContext, test } from 'node:test';
import { errorCodeOf, messageOf } from '../../base/thrown.ts';
import type { ImportsJson } from '../../http/operators/services/imports.ts';
import { targetAt } from '../remote/target.ts';
import { batchLimits, writeBatches } from './batches.ts';
import type { RowSource } from './source.ts';
import type { SourceRow } from './source-row.ts';

const batchCount = 4;
const tableDescription = {
  table: { name: 'items', key: null, selfReferences: [], columns: [{ name: 'id' }] },
  ranges: [{ fromHash: 0, endHash: 1, marks: [] }],
} as unknown as ImportsJson;

/** Rows that fill a batch each, so that each but the first makes the one before it go out. */
function rowOf(number: number): SourceRow {
  const place = { number, line: number, key: null, hash: 0, digest: 1 };
  return { ...place, columns: ['id'], values: [number], bytes: batchLimits.bytesMax };
}

/**
 * Imports into a server that holds its first answer until `whileHeld` has run in the reader, which
 * is then at its third row.
 */
async function imported(t: TestContext, code: string | undefined, whileHeld = (): void => {}) {
  const first = Promise.withResolvers<ServerResponse>();
  const counts = { sent: 0, written: 0 };
  const server = createServer((request, response) => {
    request.resume();
    if (request.url === '/v1/sql/apply' && ++counts.sent === 1) first.resolve(response);
    else response.end('{}');
  }).listen(0, '127.0.0.1');
  t.after(() => server.close().closeAllConnections());
  await once(server, 'listening');
  async function* rows(): AsyncGenerator<SourceRow[]> {
    for (let number = 1; number <= batchCount; number++) {
      if (number === 3) {
        const response = await first.promise;
        response
          .writeHead(code ? 409 : 200)
          .end(JSON.stringify({ code, message: '', details: {} }));
        whileHeld();
      }
      yield [rowOf(number)];
    }
  }
  const source = { rows, checkUnchanged: () => Promise.resolve() } as unknown as RowSource;
  const identity = { id: '', target: '', firstDigest: 0 };
  const error = await writeBatches(source, {
    target: targetAt(`http://127.0.0.1:${(server.address() as AddressInfo).port}`),
    service: 'shop',
    tableDescription,
    survey: {
      source,
      identity,
      rowCount: batchCount,
      doneCount: 0,
      columns: new Set(['id']),
      watermarksByRange: [],
    },
    skipBy: [],
    onBatch(count) {
      counts.written += count;
    },
  }).catch((thrown: unknown) => errorCodeOf(thrown) ?? messageOf(thrown));
  return { ...counts, error };
}

function failToRead(): never {
  throw new Error('unreadable');
}

test('rows are read while a batch waits for its answer', async (t) => {
  assert.deepEqual(await imported(t, undefined), { sent: 4, written: 4, error: undefined });
});

test("a batch is sent again with an ordinary key if the clients' sessions are used up", async (t) => {
  assert.deepEqual(await imported(t, 'TOO_MANY_SESSIONS'), {
    sent: 5,
    written: 4,
    error: undefined,
  });
});

test('no batch is sent after one has failed', async (t) => {
  const error = 'PERMISSION_DENIED';
  assert.deepEqual(await imported(t, error), { sent: 1, written: 0, error });
});

test('if the reading fails, the batch on its way is still counted, or its error is told', async (t) => {
  const error = 'PERMISSION_DENIED';
  assert.deepEqual(await imported(t, undefined, failToRead), {
    sent: 1,
    written: 1,
    error: 'unreadable',
  });
  assert.deepEqual(await imported(t, error, failToRead), { sent: 1, written: 0, error });
});
