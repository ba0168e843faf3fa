// The routes of the key-value store, the most frequent first. `hasTags` marks the routes that
// evaluate `If-Match` and `If-None-Match` themselves. Without `openTo`, a route would need a token
// with full access.

import { runBatch } from '../../../http/batch.ts';
import type { RouteGroup } from '../../../http/group.ts';
import { keyOperations } from './batch.ts';
import { getLease, grantLease, renewLease, revokeLease } from './leases.ts';
import { deleteRange, exportKeys, importLines, listKeys } from './ranges.ts';
import { type KeyStore, newKeyWriter, type ServedKeys } from './state.ts';
import { runTransaction } from './transaction.ts';
import { deleteValue, getValue, putValue } from './values.ts';
import { answerEventSource, watchKeys } from './watch.ts';

export const keyRoutes: RouteGroup<ServedKeys, KeyStore> = {
  routes: {
    'GET /v1/kv/{key}': { answer: getValue, hasTags: true, openTo: 'key-holders' },
    'PUT /v1/kv/{key}': { answer: putValue, hasTags: true, openTo: 'key-holders' },
    'DELETE /v1/kv/{key}': { answer: deleteValue, hasTags: true, openTo: 'key-holders' },
    'GET /v1/kv': { answer: listKeys, openTo: 'key-holders' },
    'POST /v1/kv': { answer: runBatch, openTo: 'key-holders' },
    'DELETE /v1/kv': { answer: deleteRange, openTo: 'key-holders' },
    'POST /v1/transaction': { answer: runTransaction, openTo: 'key-holders' },
    'GET /v1/export': { answer: exportKeys, openTo: 'key-holders' },
    'POST /v1/import': { answer: importLines, openTo: 'key-holders' },
    'GET /v1/watch': { answer: watchKeys, answerError: answerEventSource, openTo: 'key-holders' },
    'POST /v1/watch': { answer: watchKeys, openTo: 'key-holders' },
    'POST /v1/leases/{id}/renew': { answer: renewLease, openTo: 'key-holders' },
    'POST /v1/leases': { answer: grantLease, openTo: 'key-holders' },
    'GET /v1/leases/{id}': { answer: getLease, openTo: 'key-holders' },
    'DELETE /v1/leases/{id}': { answer: revokeLease, openTo: 'key-holders' },
  },
  // A key may have slashes.
  parameters: { key: '.*', id: '[^/]{1,64}' },
  open: (served) => ({ ...served, ...newKeyWriter(served.node) }),
  operationsOf: keyOperations,
  close: ({ watches }) => watches.close(),
};
