// `kommander upgrade status` and `cancel-timers`.

import type { Command } from 'commander';
import { must } from '../../base/assert.ts';
import { invalidArgument, isKommanderError, KommanderError } from '../../base/errors.ts';
import type {
  CancelledTimersJson,
  NodeJson,
  UpgradeJson,
} from '../../http/operators/json/upgrade.ts';
import { duration } from '../../server/options/values.ts';
import { valueIn } from '../arguments.ts';
import { addClusterCommand, addCommand } from '../command.ts';
import { callRoute } from '../remote/requests.ts';
import { type Target, targetOf } from '../remote/target.ts';
import { waitUntil } from '../remote/waiting.ts';
import type { Wire } from '../remote/wire.ts';
import { show } from '../terminal/output.ts';
import { type Progress, withProgress } from '../terminal/progress.ts';
import { cancelledText, restartText, upgradeText } from '../text/upgrade.ts';

const pollMs = 500;

export function addUpgradeCommand(program: Command): void {
  const overview = { 'Show what holds the upgrade back': 'kommander upgrade status' };
  const upgrade = addClusterCommand(program, {
    name: 'upgrade',
    summary: 'follow an upgrade from node to node',
    examples: overview,
  });
  addCommand(upgrade, {
    name: 'status',
    summary: 'show releases, features, safe restarts and possible downgrades',
    examples: {
      ...overview,
      'Wait until node b may be stopped': 'kommander upgrade status --restart b --wait 300',
    },
  })
    .option('--restart <NODE>', 'only say whether this node may be stopped; exit code 1 if not')
    .option('--wait <SECONDS>', 'with --restart: ask again for this long')
    .action(showStatus);
  const cancelling = addCommand(upgrade, {
    name: 'cancel-timers',
    summary: 'cancel the timers that block the switch to a build',
    description:
      'Makes the pending switch of a frozen service cancel all timers of one command, also those that are set until then. ' +
      'All members must have the same build. This cannot be undone.',
    examples: {
      'Roll back to a build without the command remind':
        'kommander upgrade cancel-timers shop remind',
    },
  })
    .argument('<SERVICE>', 'its name in the option machines, or stateMachine')
    .argument('<COMMAND>', 'the command that the timers would fire')
    .option('--force', 'although the new build has that command');
  cancelling.action(async (service: string, command: string, { force }: { force?: true }) => {
    const route = '/v1/upgrade/cancel-timers';
    const body = { service, command, force };
    const json = await callRoute<CancelledTimersJson>(targetOf(cancelling), route, { body });
    show(cancelling, json, cancelledText);
  });
}

async function showStatus(
  { restart: nodeId, wait }: { readonly restart?: string; readonly wait?: string },
  command: Command,
): Promise<void> {
  const target = targetOf(command);
  if (nodeId === undefined) {
    if (wait !== undefined) throw invalidArgument('--wait', '--wait needs --restart NODE');
    return show(command, await askStatus(target), upgradeText);
  }
  const waitMs = 1_000 * valueIn('--wait', wait ?? '0', duration('seconds', 0, 86_400));
  const node = await withProgress(command, `checking ${nodeId}`, (progress) =>
    awaitSafe(target, { nodeId, waitMs }, progress),
  );
  show(command, node, restartText);
  if (!node.restart.isSafe) process.exitCode = 1;
}

/**
 * Polls until the node may be restarted safely, or `waitMs` has passed. @returns the last verdict
 */
async function awaitSafe(
  target: Target,
  { nodeId, waitMs }: { readonly nodeId: string; readonly waitMs: number },
  progress: Progress,
): Promise<Wire<NodeJson>> {
  let last: Wire<NodeJson> | KommanderError | undefined;
  const isSafe = async (): Promise<boolean> => {
    try {
      last = nodeIn(await askStatus(target), nodeId);
      if (last.restart.isSafe) return true;
      progress(`${last.restart.reason}`);
    } catch (error) {
      // The node may still be starting.
      if (!isKommanderError(error) || !(error.retryable || error.code === 'TRANSPORT_FAILED'))
        throw error;
      last = error;
      progress(error.message);
    }
    return false;
  };
  await waitUntil(isSafe, { waitMs, pollMs });
  if (isKommanderError(last)) throw last;
  return must(last, 'the node was asked once');
}

/** @throws UNKNOWN_NODE */
function nodeIn({ nodes }: Wire<UpgradeJson>, nodeId: string): Wire<NodeJson> {
  const found = nodes.find(({ node }) => node === nodeId);
  if (found !== undefined) return found;
  throw new KommanderError(
    `"${nodeId}" is not a member; the members are ${nodes.map(({ node }) => node).join(', ')}`,
    { code: 'UNKNOWN_NODE', details: { nodeId } },
  );
}

function askStatus(target: Target): Promise<Wire<UpgradeJson>> {
  return callRoute<UpgradeJson>(target, '/v1/upgrade');
}
