// Hands the leaderships over when the application stays blocked. Otherwise this thread would lead
// for ever in partitions where nothing is applied, no member can be changed and no leader task
// runs.

import { nowElections } from '../../node/control/balance/reports.ts';
import type { Host } from '../../node/host.ts';
import { handLeadershipOver } from '../../node/replica/leadership/handing-over.ts';
import type { ChannelToApplication } from '../protocol.ts';

/**
 * Election timeouts for which the application may be blocked. Timers count them, so a pause of the
 * whole process counts as one.
 */
const blockedElectionsMax = 10;

/** Resolves when the node is closed. */
export async function watchApplication(channel: ChannelToApplication, host: Host): Promise<void> {
  let silentCount = 0;
  while (host.closing === undefined) {
    if (silentCount++ === 0) {
      host.replicas.lag.isApplicationSilent = true;
      void channel.call('ping').then(() => {
        silentCount = 0;
        host.replicas.lag.isApplicationSilent = false;
      });
    }
    await new Promise<void>((resolve) =>
      host.settings.clock.setTimer(host.settings.electionMs, resolve),
    );
    if (
      silentCount === 0 ||
      silentCount % blockedElectionsMax !== 0 ||
      host.node.state !== 'running'
    )
      continue;
    const fields = { blockedMs: silentCount * host.settings.electionMs };
    host.observe({ level: 'warn', name: 'application-blocked', fields });
    // Marks this node as slow, or the balancer would bring the leaderships back.
    const slowUntil = nowElections(host.control) + 2 * blockedElectionsMax;
    host.control.balance.slowUntil = Math.max(host.control.balance.slowUntil, slowUntil);
    await handLeadershipOver(host.replicas, [...host.replicas.partitions.values()]);
  }
}
