// Tells the stores that a node opens for its state machines which log they belong to, and closes
// them. `store-rule.ts` decides whether a store fits its log.

import { invalidOption } from '../../../base/errors.ts';
import { waitAtMost } from '../../../base/wait-unless.ts';
import type { StoreHome } from '../../../services/instance.ts';
import { replacedNonces } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import { isFirstMember } from './store-rule.ts';

/**
 * Tells the stores which logs they may belong to. A log is identified by the nonce of its
 * data directory. There may be several, because a recovery may give a member another's store.
 */
export function noteLogIds(replicas: Replicas): void {
  const { genesis, roster } = replicas.cluster;
  replicas.settings.storeHome.peerLogIds = [
    ...genesis.admissions.values(),
    ...roster.members,
  ].flatMap(({ nonce }) => nonce ?? []);
  const ownNonce = genesis.admissions.get(replicas.settings.nodeId)?.nonce ?? '';
  replicas.settings.storeHome.logIds.push(
    ownNonce,
    ...(isFirstMember(replicas) ? replacedNonces(genesis) : []),
  );
}

/**
 * Without a directory, the stores that the node opens end with it.
 * @throws INVALID_OPTION if its log does not
 */
export function checkStateDirectory({ directory, isLogDurable, isRealTime }: StoreHome): void {
  if (directory !== undefined || !isLogDurable || !isRealTime) return;
  throw invalidOption(
    'stateDirectory',
    'is missing: a state in SQLite, or a machine with openReplicaStore(), needs a directory beside a durable log. Give one, or use the option data',
  );
}

const closingMsMax = 15_000;

/** It ignores errors: the log has every entry that a store has not made durable. */
export async function closeStores({ stores, clock }: StoreHome): Promise<void> {
  if (stores.size === 0) return;
  await waitAtMost(
    clock,
    closingMsMax,
    Promise.allSettled([...stores].map((store) => store.close())),
  );
}
