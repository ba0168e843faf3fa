// Gives the leaderships away when the application does not come back. Otherwise this thread would keep them for ever, for
// partitions in which nothing is applied, no member can be changed and no leader task runs.

import { handLeadershipOver } from '../../node/closing.ts';
import { electionMs, nowElections } from '../../node/control/balance/reports.ts';
import type { Host } from '../../node/host.ts';
import type { LinkToApplication } from '../protocol.ts';

/** Election timeouts for which the application may be blocked. Counted by timers, so a pause of the whole process is one. */
const blockedElectionsMax = 10;

/** Resolves when the node is closed. */
export async function watchApplication(link: LinkToApplication, host: Host): Promise<void> {
  let silentCount = 0;
  while (host.closing === undefined) {
    if (silentCount++ === 0) {
      host.lag.isApplicationSilent = true;
      void link.call('ping').then(() => {
        silentCount = 0;
        host.lag.isApplicationSilent = false;
      });
    }
    await new Promise<void>((resolve) => host.settings.clock.setTimer(electionMs(host), resolve));
    if (silentCount === 0 || silentCount % blockedElectionsMax !== 0 || host.state !== 'running')
      continue;
    const fields = { blockedMs: silentCount * electionMs(host) };
    host.observe({ level: 'warn', name: 'application-blocked', fields });
    // Or the balancer would bring them back.
    const slowUntil = nowElections(host) + 2 * blockedElectionsMax;
    host.balance.slowUntil = Math.max(host.balance.slowUntil, slowUntil);
    await handLeadershipOver(host, [...host.partitions.values()]);
  }
}
