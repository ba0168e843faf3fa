// The state that all calls of a client share, from its options.

import { settingsOf } from '../../base/option-table.ts';
import type { ClientOptions } from '../api.ts';
import { newAdmission } from './admission.ts';
import {
  checkedUrls,
  checkOptions,
  clientOptionTable,
  isPath,
  type SharedSettings,
} from './arguments.ts';
import { joinBatch } from './batching.ts';
import { renewalOf } from './credentials.ts';
import { KeyLeaders } from './key-leaders.ts';
import { serverAt } from './servers.ts';
import type { Writer } from './sessions.ts';

/**
 * A writer that sends each call by itself, to the first server that works. A bundle that uses only
 * this writer needs no code for batches and leaders.
 *
 * @throws INVALID_OPTION
 */
export function plainWriter({ urls, ...settings }: SharedSettings): Writer {
  const checked = checkedUrls(urls);
  const clusterOffset = {};
  const all = checked.map((url) => serverAt(url, clusterOffset));
  return {
    ...settings,
    renewToken: renewalOf(settings),
    servers: { all, keyLeaders: undefined, lacksPage: checked.some(isPath) },
    gathering: undefined,
    joinBatch: undefined,
    admission: newAdmission(),
    idleSessions: [],
  };
}

/** @throws INVALID_OPTION */
export function newWriter(options: ClientOptions): Writer {
  checkOptions(options, clientOptionTable);
  const { batch, owner: _, ...settings } = settingsOf(clientOptionTable, options);
  const plain = plainWriter(settings);
  const servers = { ...plain.servers, keyLeaders: new KeyLeaders() };
  return batch ? { ...plain, servers, gathering: new Map(), joinBatch } : { ...plain, servers };
}
