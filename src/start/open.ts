// The public `openNode`. It completes the options of a node that has `data`, and decides in which
// thread the node runs. The folders `worker`, `http` and `resizing` are loaded only for their
// options.

import { settingsOf } from '../base/option-table.ts';
import { openNode as openInThisThread } from '../node/node.ts';
import type { KommanderNode } from '../node/shared/api/node.ts';
import type { NodeOptions } from '../node/shared/api/options.ts';
import { withAdviceOnPort } from './advice.ts';
import { withDefaults } from './defaults.ts';
import {
  type DirectoryOptions,
  type ServingOptions,
  type StartOptions,
  servingOptionTable,
} from './options.ts';

/**
 * Opens a node that keeps everything in the directory `data`. Without `nodeId` it is a cluster of
 * one, for development. With `nodeId` and `members` or `join`, it is one node of a cluster.
 *
 * Resolves once the node has read its store, applied the entries that were already committed, and
 * started to listen. With `join` or `bootstrapExpect` and an empty store, it resolves once a
 * cluster has admitted it.
 *
 * @throws INVALID_OPTION, WAL_LOCKED, WAL_CORRUPT, WAL_VERSION, DISK_FULL, MISSING_DEPENDENCY,
 *   TRANSPORT_FAILED, APPLY_FAILED, NODE_REMOVED, THREAD_FAILED
 * @throws JOIN_TIMEOUT, NODE_ID_TAKEN, NODE_WIPED, WRONG_CLUSTER, MEMBERSHIP_REFUSED,
 *   NOT_AUTHENTICATED, PROTOCOL_VERSION it could not join
 */
export function openNode(options: StartOptions): Promise<KommanderNode>;
/**
 * Opens a node whose options name its id, its address and its adapters. It needs no `data`, but the
 * type allows it: the compiler reports only the last overload, and should not blame `data` there.
 */
export function openNode(
  options: NodeOptions & Partial<DirectoryOptions> & ServingOptions,
): Promise<KommanderNode>;
export async function openNode(
  all: (StartOptions | NodeOptions) & ServingOptions,
): Promise<KommanderNode> {
  const isServing = ([name]: [string, unknown]): boolean => Object.hasOwn(servingOptionTable, name);
  const entries = Object.entries({ ...all });
  const own = entries.filter(isServing);
  const { http, ...limits } = settingsOf(servingOptionTable, Object.fromEntries(own));
  const others = Object.fromEntries(entries.filter((each) => !isServing(each))) as object;
  const given = own.length === 0 ? all : (others as typeof all);
  const options = hasAdapters(given) ? given : await withDefaults(given);
  const open = Object.values(limits).every((limit) => limit === undefined)
    ? openInAnyThread
    : (await import('./resized.ts')).resizingOpener(limits, options, openInAnyThread);
  if (http === undefined) return withAdviceOnPort(await open(options));
  const { openWithPort } = await import('../http/option.ts');
  return openWithPort(http, options, open);
}

async function openInAnyThread(options: NodeOptions): Promise<KommanderNode> {
  if (options.worker !== true) return openInThisThread(options);
  const { openInWorker } = await import('../worker/application/opening.ts');
  return openInWorker(options);
}

function hasAdapters(options: StartOptions | NodeOptions): options is NodeOptions {
  const given = { ...options };
  return !('data' in given) && ('wal' in given || 'transport' in given);
}
