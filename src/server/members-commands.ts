// The command `members` and those below it: their arguments and options. `members-change.ts` makes the changes.

import { setTimeout as pause } from 'node:timers/promises';
import type { Command } from 'commander';
import { isNodeId } from '../base/endpoint.ts';
import { isKommanderError } from '../base/errors.ts';
import type { WantedRole } from '../index.ts';
import { systemClock } from '../time/system-clock.ts';
import { addCommand, type Target, textOf } from './client-commands.ts';
import { badOption, partitionCountMax, secondsIn } from './command-arguments.ts';
import {
  type Change,
  type Roles,
  removeNode,
  replaceNode,
  setRoles,
  switchRole,
} from './members-change.ts';
import { type MembersJson, membersTable } from './members-table.ts';
import { print } from './output.ts';

const watchMs = 1_000;
const wantedRoles: readonly WantedRole[] = ['voter', 'learner', 'none', 'removed'];

interface ShowFlags extends Target {
  readonly json?: true;
  readonly watch?: true;
}

interface ChangeFlags extends Target {
  readonly plan?: true;
  readonly partitions?: string;
  readonly timeout: string;
}

/** Adds the commands to the program. */
export function addMembersCommands(program: Command): void {
  const members = addCommand(
    program,
    'members',
    'show the members and their roles in the partitions, or change them',
  )
    .option('--json', 'as JSON')
    .option('--watch', 'show them again whenever they change, until Ctrl-C')
    .action(async (flags: ShowFlags) => {
      const shown = await membersText(flags);
      print(shown);
      if (flags.watch) await watchMembers(flags, shown);
    });
  members
    .command('readmit')
    .description('readmit a node that lost its disk, while it runs with an empty directory')
    .argument('<NODE>')
    .action(async (nodeId: string, _flags: object, command: Command) => {
      const flags = command.optsWithGlobals<Target>();
      const path = `/v1/members/${encodeURIComponent(nodeId)}/readmit`;
      print(await textOf(flags, path, { method: 'POST' }));
    });

  addChange(members, 'set', 'give nodes their roles: a=voter,b=learner,c=none,d=removed')
    .argument('<ROLES>')
    .option(
      '--only',
      'remove all other nodes from the cluster; a node without a role is a voter: a,c,d=learner',
    )
    .action(async (text: string, { only = false }: { only?: boolean }, command: Command) => {
      const roles = rolesIn(text, only);
      const { partitions } = command.opts<ChangeFlags>();
      if (partitions !== undefined && (only || Object.values(roles).includes('removed'))) {
        const why = `${only ? '--only' : 'the role removed'} takes nodes out of the whole cluster; NODE=none takes one out of some partitions`;
        throw badOption('--partitions', partitions, why);
      }
      await setRoles(changeOf(command), roles, only);
    });
  addChange(members, 'promote', 'give a learner its vote, wherever it is one')
    .argument('<NODE>')
    .action(async (node: string, _flags: object, command: Command) => {
      await switchRole(changeOf(command), node, { from: 'learner', to: 'voter' });
    });
  addChange(members, 'demote', 'make a voter a learner, wherever it votes')
    .argument('<NODE>')
    .action(async (node: string, _flags: object, command: Command) => {
      await switchRole(changeOf(command), node, { from: 'voter', to: 'learner' });
    });
  addChange(
    members,
    'remove',
    'take a node out of the cluster for good, or only out of --partitions',
  )
    .argument('<NODE>')
    .action(async (node: string, _flags: object, command: Command) => {
      await removeNode(changeOf(command), oneNode('NODE', node));
    });
  addChange(
    members,
    'replace',
    'give NEW, which was started with --join, the roles of OLD, and remove OLD',
  )
    .argument('<OLD>')
    .argument('<NEW>')
    .action(async (old: string, next: string, _flags: object, command: Command) => {
      if (old === next) throw badOption('NEW', next, 'expected another node than OLD');
      await replaceNode(changeOf(command), { old: oneNode('OLD', old), next });
    });
}

function addChange(members: Command, name: string, description: string): Command {
  return members
    .command(name)
    .description(description)
    .option('--plan', 'show the steps, and change nothing')
    .option('--partitions <LIST>', 'only these partitions, for example 1-3,7')
    .option('--timeout <SECONDS>', 'give up after this time; what was done stays', '600');
}

async function membersText(flags: ShowFlags): Promise<string> {
  const text = await textOf(flags, '/v1/members');
  return flags.json ? text : membersTable(JSON.parse(text) as MembersJson);
}

/** Runs until the process is interrupted. A node that does not answer for a while is waited for. */
async function watchMembers(flags: ShowFlags, first: string): Promise<never> {
  let shown = first;
  for (;;) {
    await pause(watchMs);
    const text = await membersText(flags).catch(problemIn);
    if (text === shown) continue;
    shown = text;
    print(flags.json ? text : `\n${text}`);
  }
}

function problemIn(error: unknown): string {
  if (isKommanderError(error)) return `${error.message} (${error.code})\n`;
  throw error;
}

function changeOf(command: Command): Change {
  const flags = command.optsWithGlobals<ChangeFlags>();
  return {
    target: flags,
    partitions: flags.partitions === undefined ? undefined : idsIn(flags.partitions),
    isPlan: flags.plan === true,
    deadlineMs: systemClock.monotonicMs() + 1_000 * secondsIn(flags.timeout),
  };
}

/** The removal of a node that is not a member succeeds, so a list or an address must not pass for one. */
function oneNode(argument: string, text: string): string {
  if (isNodeId(text)) return text;
  throw badOption(argument, text, 'expected the id of one node');
}

/** Without `--only`, ids alone are refused: they would look like the whole cluster. */
function rolesIn(text: string, isWhole: boolean): Roles {
  const pairs = text.split(',').map((part): readonly [string, WantedRole] => {
    const [node = '', given = isWhole ? 'voter' : '', ...others] = part.split('=');
    const role = wantedRoles.find((each) => each === given);
    if (isNodeId(node) && role !== undefined && others.length === 0) return [node, role];
    const expected = `expected NODE=ROLE,… with the roles ${wantedRoles.join(', ')}; or all nodes that stay: a,c,d=learner --only`;
    throw badOption('ROLES', part, expected);
  });
  const roles = Object.fromEntries(pairs);
  if (Object.keys(roles).length === pairs.length) return roles;
  throw badOption('ROLES', text, 'expected each node once');
}

function idsIn(text: string): number[] {
  const ids = text.split(',').flatMap((part) => {
    const [, first, last = first] = /^(\d{1,10})(?:-(\d{1,10}))?$/.exec(part) ?? [];
    const count = Number(last) - Number(first) + 1;
    if (count >= 1 && count <= partitionCountMax)
      return Array.from({ length: count }, (_, at) => Number(first) + at);
    throw badOption('--partitions', part, 'expected partitions, for example 1-3,7');
  });
  return [...new Set(ids)];
}
