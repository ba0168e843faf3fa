// The methods of a client for the keys of the server. Nothing is sent before the first call, and
// nothing between calls but the renewals of the leases that the client holds.

import { isKommanderError } from '../../base/errors.ts';
import type { SharedRecipes } from '../../recipes/shared.ts';
import type { ListMethods } from '../../recipes/watching/lists.ts';
import type { Client, ListOptions } from '../api.ts';
import { checkedValue } from '../core/arguments.ts';
import { closeSockets } from '../core/servers.ts';
import type { Writer } from '../core/sessions.ts';
import { closeLeases, grantLease, type Lessee } from './lease-renewal.ts';
import { exportKeys, getStatus, getValue, listKeys } from './reads.ts';
import { deleteRange, transact } from './transactions.ts';
import { watchKeys } from './watch.ts';
import { importLines, writeOnce } from './writes.ts';

export type KeyClient = Omit<
  Client,
  keyof SharedRecipes | keyof ListMethods | 'service' | 'subscribe'
>;

export function keysOf(writer: Writer): KeyClient {
  const lessee: Lessee = { caller: writer, leases: new Set(), isClosed: false };
  return {
    async get(key, options = {}) {
      try {
        return await getValue(writer, key, options);
      } catch (error) {
        return ignoreKeyNotFound(error);
      }
    },
    put: async (key, value, options = {}) =>
      await writeOnce(writer, key, checkedValue(value), options),
    delete: async (key, options = {}) =>
      await writeOnce(writer, key, undefined, options).catch(ignoreKeyNotFound),
    transaction: (transaction, options = {}) => transact(writer, transaction, options),
    list: ((options?: ListOptions) => listKeys(writer, options ?? {})) as Client['list'],
    deleteRange: (options) => deleteRange(writer, options),
    export: (options = {}) => exportKeys(writer, options),
    import: (source, options = {}) => importLines(writer, source, options),
    watch: (options = {}) => watchKeys(writer, options),
    lease: (options = {}) => grantLease(lessee, options),
    status: (options = {}) => getStatus(writer, options),
    async close() {
      closeLeases(lessee);
      closeSockets(writer.servers);
    },
  };
}

function ignoreKeyNotFound(error: unknown): undefined {
  if (!isKommanderError(error, 'KEY_NOT_FOUND')) throw error;
}
