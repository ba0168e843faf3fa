// Decides in which thread a node runs. The rest of this folder is loaded only for the option
// `worker`.

import { openNode as openInThisThread } from '../node/node.ts';
import type { KommanderNode } from '../node/shared/api/node.ts';
import type { NodeOptions } from '../node/shared/api/options.ts';

/**
 * Opens a node. Resolves once the node has read its store, applied the entries that were already
 * committed, and started to listen. It joins the cluster as soon as it reaches its peers; use
 * `waitForLeader` to learn when a partition accepts writes. With `join` or `bootstrapExpect` and an
 * empty store, it resolves once a cluster has admitted it.
 *
 * @throws INVALID_OPTION, WAL_LOCKED, WAL_CORRUPT, WAL_VERSION, DISK_FULL, MISSING_DEPENDENCY,
 *   TRANSPORT_FAILED, APPLY_FAILED, NODE_REMOVED, THREAD_FAILED
 * @throws JOIN_TIMEOUT, NODE_ID_TAKEN, NODE_WIPED, WRONG_CLUSTER, MEMBERSHIP_REFUSED,
 *   NOT_AUTHENTICATED, PROTOCOL_VERSION it could not join
 */
export async function openNode(options: NodeOptions): Promise<KommanderNode> {
  if (options?.worker !== true) return openInThisThread(options);
  const { openInWorker } = await import('./application/opening.ts');
  return openInWorker(options);
}
