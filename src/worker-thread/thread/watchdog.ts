// Hands the leaderships over when the application stays blocked. Otherwise this thread would lead
// for ever in partitions where nothing is applied, no member can be changed and no leader task
// runs.

import { sleep } from '../../base/sleep.ts';
import { nowElections } from '../../node/control/balance/reports.ts';
import type { Layers } from '../../node/layers.ts';
import { handLeadershipOver } from '../../node/replica/leadership/handing-over.ts';
import type { ChannelToApplication } from '../protocol.ts';

/**
 * Election timeouts for which the application may be blocked. They are counted as timer
 * expirations, so a pause of the whole process counts as only one.
 */
const blockedElectionsMax = 10;

/** Resolves when the node is closed. */
export async function watchApplication(
  channel: ChannelToApplication,
  layers: Layers,
): Promise<void> {
  let silentCount = 0;
  while (!layers.lifecycle.isClosing) {
    if (silentCount++ === 0) {
      layers.replicas.lag.isApplicationSilent = true;
      void channel.call('ping').then(() => {
        silentCount = 0;
        layers.replicas.lag.isApplicationSilent = false;
      });
    }
    await sleep(layers.settings.clock, layers.settings.electionMs);
    if (
      silentCount === 0 ||
      silentCount % blockedElectionsMax !== 0 ||
      layers.node.state !== 'running'
    )
      continue;
    const fields = { blockedMs: silentCount * layers.settings.electionMs };
    layers.observe({ level: 'warn', name: 'application-blocked', fields });
    // Marks this node as slow, or the balancer would bring the leaderships back.
    const slowUntil = nowElections(layers.control) + 2 * blockedElectionsMax;
    layers.control.balance.slowUntil = Math.max(layers.control.balance.slowUntil, slowUntil);
    await handLeadershipOver(layers.replicas, [...layers.replicas.partitions.values()]);
  }
}
