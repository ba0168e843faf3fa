// `kommander backup` copies a running cluster to a directory. `kommander restore` fills the data
// directory of a new cluster's first member from a backup. The work on files is done in
// src/offline/backup.

import { mkdir } from 'node:fs/promises';
import { resolve } from 'node:path';
import type { Command } from 'commander';
import { must } from '../../base/assert.ts';
import { notesOf } from '../../base/error-notes.ts';
import { invalidOption, isKommanderError, KommanderError } from '../../base/errors.ts';
import { developmentId } from '../../base/node-limits.ts';
import { messageOf } from '../../base/thrown.ts';
import { usageError } from '../../base/usage-error.ts';
import { checkDirectory } from '../../net/index.ts';
import type { BackupSource, Listing } from '../../offline/index.ts';
import { backupAccessOf, backupAccessTable } from '../../server/options/backup.ts';
import { memberItems } from '../../server/options/discovery.ts';
import { defaultListen } from '../../server/options/machines.ts';
import { readServeOptions } from '../../server/options/serve.ts';
import { serveOptionTable } from '../../server/options/serve-table.ts';
import { variableOf } from '../../server/options/table.ts';
import { markAsCopy } from '../../server/serve/restored-copy.ts';
import { systemClock } from '../../time/system-clock.ts';
import { addClusterCommand, addCommand, addOptions, apartFromCluster } from '../command.ts';
import type { HttpReply } from '../remote/http-client.ts';
import { askedUrl, request } from '../remote/requests.ts';
import { targetOf } from '../remote/target.ts';
import { show } from '../terminal/output.ts';
import { type Progress, withProgress } from '../terminal/progress.ts';
import {
  checkText,
  type ListingJson,
  lagText,
  listingText,
  recoveryPointText,
} from '../text/backup.ts';
import { kindText, restoredText, runsText, singleText } from '../text/restore.ts';

interface BackupFlags {
  readonly out?: string;
}

interface DestinationFlags {
  readonly from: string;
  readonly backupKeyFile?: string | undefined;
  readonly backupEndpoint?: string | undefined;
}

interface RestoreFlags extends DestinationFlags {
  readonly at?: string;
  readonly attempt?: string;
  readonly readOnly?: boolean;
}

const fromFlag = [
  '--from <DESTINATION>',
  'what `--backup-to` names, or `kommander backup` wrote',
] as const;

export function addBackupCommands(program: Command): void {
  const backup = addClusterCommand(program, {
    name: 'backup',
    summary: 'back up a running cluster, or inspect a backup',
    description: 'Copy all partitions of a running cluster to a new directory.',
    examples: {
      'Copy the cluster of a profile': 'kommander backup --profile prod --out ./backups/monday',
    },
  })
    .option('--out <DIR>', 'directory to create; it must not exist yet (required)')
    .action(runBackup);
  const list = addCommand(backup, {
    name: 'list',
    summary: 'show the times to which a backup can be restored',
    examples: { 'Look for gaps': 'kommander backup list --from /mnt/backups/shop' },
  })
    .requiredOption(...fromFlag)
    .action(withFlagNames(runList));
  const check = addCommand(backup, {
    name: 'check',
    summary: 'read and verify a whole backup',
    description:
      'Reads and verifies every object that a recovery point needs. Exits with 1 on damage.',
    examples: { 'Check it every night': 'kommander backup check --from /mnt/backups/shop' },
  })
    .requiredOption(...fromFlag)
    .action(withFlagNames(runCheck));

  const restore = addCommand(program, {
    name: 'restore',
    summary: 'restore a node from a backup, to a point in time',
    description:
      'Fills the empty data directory of one first member of a new cluster from a backup. Do it for every first ' +
      'member, with the same backup and the same members, then start them as the command says. The new cluster ' +
      'has an id of its own: nodes of the old one cannot join it. Without --node-id and --members, it is a single node.',
    examples: {
      'Restore a single read-only node to a point in time':
        'kommander restore --from s3://backups/shop --at 10m-ago --data ./then --read-only',
      'Prepare node a; then do the same for b and c':
        'kommander restore --from ./backups/monday --node-id a --data ./data/a \\\n' +
        '--members a=127.0.0.1:8001,b=127.0.0.1:8002,c=127.0.0.1:8003',
    },
  })
    .requiredOption(...fromFlag)
    .option(
      '--at <TIME>',
      "the time to restore from a continuous backup: '2026-12-26 14:03', in the local zone unless one follows, or 10m-ago (default: the newest)",
    )
    .option(
      '--read-only',
      'make a copy that keeps the state of that time: it takes no writes, and runs no timers, messages or workers',
    )
    .option(
      '--attempt <N>',
      'raise it on all members to restore the same backup again (default: 1)',
    );
  const { nodeId, members, discovery, data, wal } = serveOptionTable;
  addOptions(restore, {
    nodeId: { value: nodeId.value, help: nodeId.help, otherwise: 'a single node' },
    members,
    discovery,
    data: { ...data, help: 'the new directory of the node', isRequired: true },
    wal,
  });
  for (const command of [list, check]) apartFromCluster(command);
  for (const command of [list, check, restore]) addOptions(command, backupAccessTable);
  restore.action(withFlagNames(runRestore));
}

/** Wraps an action so that the library's errors name the flag, such as `--at`, not the option. */
function withFlagNames<Flags>(
  action: (flags: Flags, command: Command) => Promise<void>,
): typeof action {
  return (flags, command) =>
    action(flags, command).catch((error: unknown) => {
      if (!isKommanderError(error, 'INVALID_OPTION')) throw error;
      const flag = command.options.find((each) => each.name() === error.details.option);
      const { ofOption } = notesOf(error);
      if (flag !== undefined && ofOption !== undefined)
        error.message = `--${flag.name()}${ofOption}`;
      throw error;
    });
}

async function runBackup({ out }: BackupFlags, command: Command): Promise<void> {
  if (out === undefined) return command.error("error: required option '--out <DIR>' not specified");
  const target = targetOf(command);
  checkDirectory(out, 'out');
  // A large copy takes long, and an interrupted one must leave nothing behind.
  const interrupted = new AbortController();
  const interrupt = (): void => interrupted.abort();
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGBREAK'] as const)
    process.once(signal, interrupt);
  const { signal } = interrupted;
  try {
    const { formatTimestamp, saveBackup } = await import('../../index.ts');
    const manifest = await withProgress(command, 'backing up', async (progress) => {
      const reply = await request(target, '/v1/backup', { method: 'POST', signal });
      return await saveBackup(received(reply, askedUrl(target), progress), out);
    });
    const { nodeId: node, clusterId, partitions, consistent = false } = manifest;
    const bytes = partitions.reduce((sum, partition) => sum + partition.byteLength, 0);
    const time = formatTimestamp(manifest.timestamp);
    show(
      command,
      {
        directory: out,
        node,
        clusterId,
        partitionCount: partitions.length,
        bytes,
        time,
        consistent,
      },
      () =>
        `backup of node ${node}, cluster ${clusterId}, in ${out}\n` +
        `${partitions.length} partitions, ${bytes} bytes, everything acknowledged by ${time}\n` +
        (consistent
          ? ''
          : 'its partitions are from different moments, because a member runs an earlier release\n'),
    );
  } finally {
    // An answer that is not read to its end would keep this process and the node's copy alive until
    // the node disconnects.
    interrupt();
  }
}

async function* received(
  reply: HttpReply,
  url: string,
  progress: Progress,
): AsyncGenerator<Uint8Array, undefined> {
  let bytes = 0;
  try {
    for await (const chunk of reply.body) {
      bytes += chunk.byteLength;
      progress(`${(bytes / 1_048_576).toFixed(1)} MiB received`);
      yield chunk;
    }
  } catch (error) {
    throw new KommanderError(
      `the connection to ${url} was lost before the backup was complete; try again`,
      {
        code: 'TRANSPORT_FAILED',
        cause: error,
      },
    );
  }
}

/** The location of a backup, with the encryption key and the endpoint to read it. */
function backupSourceOf(flags: DestinationFlags): BackupSource {
  const variable = (name: string): string | undefined => process.env[variableOf(name)] || undefined;
  const access = backupAccessOf({
    backupKeyFile: flags.backupKeyFile ?? variable('backupKeyFile'),
    backupKey: variable('backupKey'),
    backupEndpoint: flags.backupEndpoint ?? variable('backupEndpoint'),
  });
  return { from: flags.from, ...access };
}

async function runList(flags: DestinationFlags, command: Command): Promise<void> {
  const { listBackup } = await import('../../offline/index.ts');
  const listing = await listBackup(backupSourceOf(flags));
  show(command, { ...listing, periods: periodsOf(listing) }, listingText);
}

async function runCheck(flags: DestinationFlags, command: Command): Promise<void> {
  const { checkBackup } = await import('../../offline/index.ts');
  const check = await withProgress(command, 'checking', (progress) =>
    checkBackup(backupSourceOf(flags), (share) => progress(`${Math.floor(100 * share)} %`)),
  );
  show(command, { ...check, periods: periodsOf(check) }, checkText);
  const [reason] = check.problems;
  if (reason === undefined) return;
  const advice =
    'A running cluster uploads new snapshots within 30 s if its newest recovery point lacks an object. If the present is still not among them then, restart the nodes one at a time';
  throw new KommanderError(
    `the backup is damaged; only the listed times can be restored. ${advice}`,
    {
      code: 'BACKUP_CORRUPT',
      details: { reason },
    },
  );
}

function periodsOf({ periods }: Listing): ListingJson['periods'] {
  const shown = (ms: number): string => new Date(ms).toISOString();
  return periods.map(({ fromMs, untilMs }) => ({ from: shown(fromMs), until: shown(untilMs) }));
}

async function runRestore(
  {
    from,
    backupKeyFile,
    backupEndpoint,
    at,
    attempt = '1',
    readOnly = false,
    ...nodeFlags
  }: RestoreFlags,
  command: Command,
): Promise<void> {
  const isSingle = isSingleNode(nodeFlags);
  const flags = isSingle
    ? { ...nodeFlags, nodeId: developmentId, members: `${developmentId}=${defaultListen}` }
    : nodeFlags;
  const options = readServeOptions({ flags, environment: process.env, needsMembers: true });
  const { nodeId, data } = options;
  const members = must(options.members, 'the options were read with needsMembers');
  const source = backupSourceOf({ from, backupKeyFile, backupEndpoint });
  const { notingRuns, ReplayedStates, restoreObserved, timeOf, understoodText } = await import(
    '../../offline/index.ts'
  );
  const nowMs = systemClock.wallMs();
  const atMs = at === undefined ? undefined : timeOf(at, nowMs);
  // A time as `backup list` prints it needs no explanation.
  const isPlain = atMs === undefined || new Date(atMs).toISOString() === at;
  const parsedTimeNote = isPlain ? '' : `--at is ${understoodText(atMs, nowMs)}\n`;
  if (data !== undefined) await checkEmpty(data);
  const { openWal } = await import('../../server/serve/serve.ts');
  const { name, wal } = await openWal(options, () => {});
  const { workflowMachine } = await import('../../workflows/index.ts');
  const workflows = new ReplayedStates('workflows', workflowMachine);
  const withRuns: Parameters<typeof notingRuns>[1] = new Set();
  const restored = await withProgress(command, 'restoring', (progress) =>
    restoreObserved(
      {
        ...source,
        at: atMs === undefined ? undefined : new Date(atMs),
        wal,
        nodeId,
        members,
        attempt: Number(attempt),
        readOnly,
        onProgress: (share) => progress(`${Math.floor(100 * share)} %`),
      },
      (read) => (readOnly ? read : workflows.observe(notingRuns(read, withRuns))),
    ),
  ).catch((error: unknown) => {
    if (isKommanderError(error, 'INVALID_OPTION') && error.details.option === 'at')
      throw invalidOption('at', `${notesOf(error).ofOption}\n${parsedTimeNote}`.trim());
    throw error;
  });
  if (isSingle && !readOnly && data !== undefined) await markAsCopy(data);
  const hasWorkflows = !readOnly && restored.machines?.includes('workflows');
  const runsUnderWay =
    withRuns.size === 0
      ? 0
      : workflows
          .read((state) => workflowMachine.queries.counts(state, undefined, undefined as never))
          ?.flat()
          .reduce(
            (sum, { ready, running, waiting, stuck }) => sum + ready + running + waiting + stuck,
            0,
          );
  const startFlags = runsUnderWay === 0 ? [] : ['--worker', 'false'];
  show(
    command,
    {
      node: nodeId,
      ...restored,
      data,
      wal: name,
      members,
      ...(readOnly && { readOnly }),
      ...(hasWorkflows && { runsUnderWay }),
    },
    () =>
      parsedTimeNote +
      recoveryPointText(restored, memberItems(members).length) +
      lagText(restored, atMs) +
      kindText(readOnly) +
      (hasWorkflows ? runsText(runsUnderWay) : '') +
      (isSingle
        ? singleText(restored, options, { isReadOnly: readOnly, flags: startFlags })
        : restoredText(restored, options, ['--wal', name, ...startFlags])),
  );
}

/** Whether no flag or variable names a node or a cluster, so that a single node is restored. */
function isSingleNode(flags: Readonly<Record<string, string | undefined>>): boolean {
  return ['nodeId', 'members', 'discovery', 'config'].every(
    (name) => (flags[name] ?? process.env[variableOf(name)]) === undefined,
  );
}

async function checkEmpty(path: string): Promise<void> {
  const bad = (problem: string): KommanderError =>
    usageError(`--data: ${path} ${problem}; restore into a new directory`, {
      option: 'data',
      value: path,
    });
  const { dataNamesIn } = await import('../../offline/index.ts');
  let names: readonly string[];
  try {
    await mkdir(resolve(path), { recursive: true, mode: 0o700 });
    names = await dataNamesIn(path);
  } catch (error) {
    throw bad(`cannot be used (${messageOf(error)})`);
  }
  if (names.length > 0) throw bad(`is not empty (${names[0]})`);
}
