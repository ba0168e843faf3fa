// The options with which a simulated node finds its cluster, in a run whose nodes join, leave and
// move (a fleet). A node's entrance is how it starts: as a listed member, as a founder
// (`bootstrapExpect`), or by joining. The simulated discovery reports the hosts' addresses with a
// delay.

import { must } from '../../../base/assert.ts';
import type { NodeOptions } from '../../../node/shared/api/options.ts';
import type { Timer } from '../../../ports/clock.ts';
import type { Discovery } from '../../../ports/discovery.ts';
import { isAnchor } from '../records/fleet.ts';
import { fleetOf, type NodeProcess, type World } from '../world.ts';

/** Election timeouts between two reports of discovery. */
const reportElections = 4;
/** Election timeouts after which a node gives up joining, and is started again. */
const joinElections = 30;

export function entranceOptions(world: World, nodeProcess: NodeProcess): Partial<NodeOptions> {
  const { joinMethods, firstNodes, expectedCount } = fleetOf(world);
  const { nodeId, endpoint } = nodeProcess.host;
  const entrance = must(joinMethods.get(nodeId), 'a node that starts has an entrance');
  const discovery = discoveryOf(world, nodeProcess);
  if (entrance === 'listed') {
    const listed = Object.entries(world.members).filter(([each]) => firstNodes.includes(each));
    const moved = endpoint === world.members[nodeId] ? {} : { advertise: endpoint };
    return { discovery, members: Object.fromEntries(listed), ...moved };
  }
  const joinTimeoutMs = joinElections * world.settings.electionMs;
  if (entrance === 'founder') return { discovery, joinTimeoutMs, bootstrapExpect: expectedCount };
  return { discovery, joinTimeoutMs, join: true, joinAs: entrance };
}

function discoveryOf(world: World, { clock }: NodeProcess): Discovery {
  const fleet = fleetOf(world);
  let timer: Timer | undefined;
  return {
    async open(changed) {
      const report = (): void => {
        const hosts = [...world.hosts.values()].filter(({ nodeId, isLost }) =>
          fleet.discovery === 'anchor' ? isAnchor(fleet, nodeId) : !isLost,
        );
        const hasNames = fleet.discovery === 'names';
        changed(
          hosts.map(({ nodeId, endpoint }) => ({
            nodeId: hasNames ? nodeId : undefined,
            endpoint,
          })),
        );
        timer = clock.setTimer(reportElections * world.settings.electionMs, report);
      };
      report();
    },
    close: async () => timer?.cancel(),
  };
}
