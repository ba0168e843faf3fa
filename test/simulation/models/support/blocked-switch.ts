// Why a partition of a healed cluster may still run an old version of its service.

import { isKommanderError } from '../../../../src/index.ts';
import type { ModelProcess, ModelRun } from './model.ts';

/**
 * A replica that is down blocks the switch until it is removed, and the operator of most profiles
 * removes no node. The cluster must then give that reason, and name no other obstacle.
 */
export async function isBlockedByLoss(
  run: Pick<ModelRun<never>, 'isLost'>,
  { node }: Pick<ModelProcess, 'node'>,
  { key, latest }: { readonly key: string; readonly latest: number },
): Promise<boolean> {
  const refusal = await node
    .requireVersion(node.partitionOf(key), latest)
    .catch((error: unknown) => error);
  if (!isKommanderError(refusal, 'MACHINE_VERSION') || refusal.details.reason !== 'down')
    return false;
  const obstacles = (await node.upgradeStatus()).machines?.[0]?.heldBackBy ?? [];
  return obstacles.length > 0 && obstacles.every(({ nodeId }) => run.isLost(nodeId));
}
