// Puts a client together from its options. Nothing is sent before its first call, and nothing
// between calls but the renewals of the leases that it holds.

import { isKommanderError } from '../base/errors.ts';
import { settingsOf } from '../base/option-table.ts';
import type { SharedRecipes } from '../recipes/shared.ts';
import type { ListMethods } from '../recipes/watching/lists.ts';
import type { Client, ClientOptions, ListOptions } from './api.ts';
import { newAdmission } from './core/admission.ts';
import { checkedUrls, checkedValue, checkOptions, clientOptionTable } from './core/arguments.ts';
import { randomId } from './core/runtime.ts';
import { serversAt } from './core/servers.ts';
import type { Writer } from './core/sessions.ts';
import { closeLeases, grantLease, type Lessee } from './keys/leasing.ts';
import { exportKeys, getStatus, getValue, listKeys } from './keys/reading.ts';
import { deleteRange, transact } from './keys/transactions.ts';
import { watchKeys } from './keys/watching.ts';
import { importLines, writeOnce } from './keys/writing.ts';

export type KeyClient = Omit<
  Client,
  keyof SharedRecipes | keyof ListMethods | 'service' | 'subscribe'
>;

/** The methods for keys, and what the recipes share with them. @throws INVALID_OPTION */
export function clientParts(clientOptions: ClientOptions): {
  readonly keys: KeyClient;
  readonly state: Writer;
  readonly owner: string;
} {
  checkOptions(clientOptions, clientOptionTable);
  const {
    urls,
    batch,
    owner = `client-${randomId().slice(0, 8)}`,
    ...settings
  } = settingsOf(clientOptionTable, clientOptions);
  const state: Writer = {
    ...settings,
    servers: serversAt(checkedUrls(urls)),
    gathering: batch ? new Map() : undefined,
    admission: newAdmission(),
    idleSessions: [],
  };
  const lessee: Lessee = { caller: state, renewed: new Set(), isClosed: false };
  const keys: KeyClient = {
    async get(key, options = {}) {
      try {
        return await getValue(state, key, options);
      } catch (error) {
        return absence(error);
      }
    },
    put: async (key, value, options = {}) =>
      await writeOnce(state, key, checkedValue(value), options),
    delete: async (key, options = {}) =>
      await writeOnce(state, key, undefined, options).catch(absence),
    transaction: (transaction, options = {}) => transact(state, transaction, options),
    list: ((options?: ListOptions) => listKeys(state, options ?? {})) as Client['list'],
    deleteRange: (options) => deleteRange(state, options),
    export: (options = {}) => exportKeys(state, options),
    import: (source, options = {}) => importLines(state, source, options),
    watch: (options = {}) => watchKeys(state, options),
    lease: (options = {}) => grantLease(lessee, options),
    status: (options = {}) => getStatus(state, options),
    close: async () => closeLeases(lessee),
  };
  return { keys, state, owner };
}

function absence(error: unknown): undefined {
  if (!isKommanderError(error, 'KEY_NOT_FOUND')) throw error;
}
