// The commands `partitions` and `balance`, and those below them. Each change is one request: the cluster finishes what has begun.

import { type Command, Option } from 'commander';
import type { BalanceSettings, PlacementOptions } from '../index.ts';
import { addCommand, callRoute, type Target } from './client-commands.ts';
import { partitionIn, secondsIn, valueIn } from './command-arguments.ts';
import { integer, labels, replicationFactor } from './option-values.ts';
import { print } from './output.ts';
import type { BalanceJson, ChangeJson, PartitionsJson, PlacementJson } from './partitions-json.ts';
import { hashEnd } from './partitions-json.ts';
import {
  balancerLine,
  balanceText,
  changeText,
  partitionsTable,
  placementText,
} from './partitions-table.ts';

/** Milliseconds for the node's own answer to arrive when the time of a change is over. */
const graceMs = 10_000;

interface ShowFlags extends Target {
  readonly json?: true;
  readonly explain?: true;
}

interface ChangeFlags extends ShowFlags {
  readonly plan?: true;
  readonly timeout: string;
}

interface PlacementFlags {
  readonly replicationFactor?: string;
  readonly labels?: string;
}

/** Adds the commands to the program. */
export function addPartitionsCommands(program: Command): void {
  const partitions = addCommand(
    program,
    'partitions',
    'show the partitions, or split, merge and place them',
  )
    .option('--json', 'as JSON')
    .action(showPartitions);
  partitions
    .command('list')
    .description('show the partitions (the default)')
    .action(showPartitions);
  addChange(partitions, 'split', "give the upper part of a partition's hashes to a new one")
    .argument('<PARTITION>')
    .option('--at <HASH>', 'first hash of the new partition (default: the middle)')
    .addOption(new Option('--at-key <KEY>', 'split at the hash of this key').conflicts('at'))
    .action((id: string, flags: { at?: string; atKey?: string }, command: Command) => {
      const hash = integer('HASH', 0, hashEnd - 1);
      const at = flags.at === undefined ? flags.atKey : valueIn('--at', flags.at, hash);
      return change(command, { path: `/${partitionIn(id)}/split`, body: { at } }, changeText);
    });
  addChange(
    partitions,
    'merge',
    'give the keys of SOURCE to its neighbour TARGET, and remove SOURCE',
  )
    .argument('<TARGET>')
    .argument('<SOURCE>')
    .action((target: string, source: string, _flags: object, command: Command) => {
      const path = `/${partitionIn(target, 'TARGET')}/merge`;
      const body = { source: partitionIn(source, 'SOURCE') };
      return change(command, { path, body }, (json: ChangeJson) => changeText(json, body.source));
    });
  addPlacement(addChange(partitions, 'create', 'create a partition that owns no keys')).action(
    (flags: PlacementFlags, command: Command) =>
      change(command, { path: '', body: placementIn(flags) }, changeText),
  );
  addChange(partitions, 'remove', 'remove a partition that owns no keys, with its data')
    .argument('<PARTITION>')
    .action((id: string, _flags: object, command: Command) =>
      change(command, { path: `/${partitionIn(id)}/remove`, body: {} }, changeText),
    );
  addPlacement(addChange(partitions, 'place', 'replace the placement of a partition'))
    .argument('<PARTITION>')
    .action((id: string, flags: PlacementFlags, command: Command) => {
      const request = { path: `/${partitionIn(id)}/place`, body: placementIn(flags) };
      return change<PlacementJson>(command, request, placementText);
    });
  addBalanceCommands(program);
}

/** All pages of `GET /v1/partitions`, with the version and the changes of the last one. */
export async function fetchPartitions(target: Target): Promise<PartitionsJson> {
  const partitions: PartitionsJson['partitions'][number][] = [];
  for (let from = 0; ; ) {
    const page = await callRoute<PartitionsJson>(target, `/v1/partitions?from=${from}`);
    partitions.push(...page.partitions);
    const next = page.nextPartition ?? 0;
    if (next <= from) return { ...page, partitions };
    from = next;
  }
}

async function showPartitions(_flags: object, command: Command): Promise<void> {
  const flags = command.optsWithGlobals<ShowFlags>();
  const json = await fetchPartitions(flags);
  print(flags.json ? jsonLine(json) : partitionsTable(json));
}

function addChange(partitions: Command, name: string, description: string): Command {
  return partitions
    .command(name)
    .description(description)
    .option('--plan', 'show what would happen, and change nothing')
    .option('--timeout <SECONDS>', 'stop waiting after this time; what has begun goes on', '600');
}

function addPlacement(command: Command): Command {
  return command
    .option('--replication-factor <N>', "its voters, or 0 for all nodes (default: the cluster's)")
    .option('--labels <LIST>', 'only on nodes with all of these labels: ssd,eu (default: none)');
}

function placementIn({
  replicationFactor: factor,
  labels: list,
}: PlacementFlags): PlacementOptions {
  return {
    ...(factor !== undefined && {
      replicationFactor: valueIn('--replication-factor', factor, replicationFactor),
    }),
    ...(list !== undefined && { labels: valueIn('--labels', list, labels) }),
  };
}

async function change<Json>(
  command: Command,
  { path, body }: { readonly path: string; readonly body: object },
  describe: (json: Json) => string,
): Promise<void> {
  const flags = command.optsWithGlobals<ChangeFlags>();
  const timeoutMs = 1_000 * secondsIn(flags.timeout);
  const json = await callRoute<Json>(flags, `/v1/partitions${path}`, {
    body: { ...body, plan: flags.plan, timeoutMs },
    signal: AbortSignal.timeout(timeoutMs + graceMs),
  });
  const outcome = flags.plan ? 'this is a plan: nothing was changed' : 'done';
  print(flags.json ? jsonLine(json) : `${describe(json)}${outcome}\n`);
}

function addBalanceCommands(program: Command): void {
  const balance = addCommand(
    program,
    'balance',
    'show how replicas and leaders are spread, or steer the balancer',
  )
    .option('--explain', 'also its last and next moves, with their reasons')
    .option('--json', 'as JSON')
    .action((flags: ShowFlags) => showBalance(flags, (json) => balanceText(json, false)));
  balance
    .command('pause')
    .description('begin no more moves')
    .action((_flags: object, command: Command) => setBalance(command, { paused: true }));
  balance
    .command('resume')
    .description('switch the balancer on, or continue after a pause')
    .action((_flags: object, command: Command) => setBalance(command, { paused: false }));
  balance
    .command('set')
    .description('change the replication factor of the cluster')
    .requiredOption('--replication-factor <N>', 'voters of each partition, or 0 for all nodes')
    .action((flags: PlacementFlags, command: Command) => setBalance(command, placementIn(flags)));
}

async function setBalance(command: Command, body: BalanceSettings): Promise<void> {
  const flags = command.optsWithGlobals<ShowFlags>();
  await callRoute(flags, '/v1/balance', { body });
  await showBalance(flags, (json) => `${balancerLine(json)}\n`);
}

async function showBalance(
  flags: ShowFlags,
  briefly: (json: BalanceJson) => string,
): Promise<void> {
  const json = await callRoute<BalanceJson>(flags, '/v1/balance');
  if (flags.json) print(jsonLine(json));
  else print(flags.explain ? balanceText(json, true) : briefly(json));
}

function jsonLine(json: unknown): string {
  return `${JSON.stringify(json)}\n`;
}
