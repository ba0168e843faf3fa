// `kommander lock`, `kommander election` and `kommander sequence`.

import type { Command } from 'commander';
import { usageError } from '../../base/usage-error.ts';
import type { ElectedLeader } from '../../client/with-recipes.ts';
import { countIn } from '../arguments.ts';
import { addClusterCommand, addCommand } from '../command.ts';
import { clientOf } from '../remote/client.ts';
import { targetOf } from '../remote/target.ts';
import { exitOnClosedPipe, show } from '../terminal/output.ts';
import { linesText, tableText } from '../terminal/table.ts';
import { addLeaseOptions, exitText, runHolding } from './leases.ts';

interface LockFlags {
  readonly holder?: true;
  readonly list?: true;
}

const tokenText = 'COMMAND finds the fencing token in KOMMANDER_FENCING_TOKEN';

export function addLockCommand(program: Command): void {
  const lock = addClusterCommand(program, {
    name: 'lock',
    summary: 'run a command under a lock',
    description: `Wait for the lock NAME, and run COMMAND under it. ${tokenText}. ${exitText}`,
    examples: {
      'Migrate from one host at a time': 'kommander lock migration -- ./migrate.sh',
      'Do nothing if it runs elsewhere': 'kommander lock report --no-wait -- ./report.sh',
      'See who holds the lock': 'kommander lock report --holder',
      'See all locks and elections': 'kommander lock --list',
    },
  });
  addLeaseOptions(lock)
    .argument('[NAME]')
    .argument('[COMMAND...]')
    .option('--no-wait', 'end at once if the lock is held')
    .option('--holder', 'print who holds the lock, and run nothing')
    .option('--list', 'print the locks that are held and whose names begin with NAME')
    .action(
      async (name: string | undefined, words: string[], flags: LockFlags, command: Command) => {
        if ([words.length > 0, flags.holder, flags.list].filter(Boolean).length !== 1)
          throw usageError('give either "-- COMMAND" or --holder or --list', { option: 'holder' });
        if (flags.list) return await printLocks(command, name ?? '');
        if (name === undefined) throw usageError('give the NAME of the lock', { option: 'NAME' });
        if (flags.holder) {
          const holder = await (await clientOf(targetOf(command))).lock(name).holder();
          const json = { token: holder?.token ?? 0, owner: holder?.nodeId ?? null };
          return show(command, json, () => linesText(holder ? [holder.nodeId] : []));
        }
        await runHolding(command, {
          acquire: (client, leaseMs, waitOptions) =>
            client.lock(name, { leaseMs }).acquire(waitOptions),
          tryObtain: async (client, leaseMs) =>
            (await client.lock(name, { leaseMs }).tryAcquire()) ?? 'the lock is held',
          program: () => ({ words, variables: {} }),
        });
      },
    );
}

export function addElectionCommands(program: Command): void {
  const election = addClusterCommand(program, {
    name: 'election',
    summary: 'elect one of several programs, or ask who leads',
    examples: { 'Ask who leads': 'kommander election leader scheduler' },
  });
  const campaign = addCommand(election, {
    name: 'campaign',
    summary: 'run a command as the leader',
    description: `Wait to be elected, and run COMMAND as the leader, known by VALUE. ${tokenText}. ${exitText}`,
    examples: {
      'Serve, or stand by': 'kommander election campaign scheduler 10.0.0.7:9000 -- ./scheduler',
    },
  });
  addLeaseOptions(campaign)
    .argument('<NAME>')
    .argument('<VALUE>')
    .argument('<COMMAND...>')
    .action((name: string, value: string, words: string[]) =>
      runHolding(campaign, {
        acquire: (client, leaseMs, waitOptions) =>
          client.election(name, { leaseMs }).campaign(value, waitOptions),
        program: () => ({ words, variables: {} }),
      }),
    );
  addCommand(election, {
    name: 'leader',
    summary: 'print the value of the leader, or an empty line',
    examples: { 'Print each new leader': 'kommander election leader scheduler --watch' },
  })
    .argument('<NAME>')
    .option('--watch', 'print a line at every change')
    .action(async (name: string, flags: { watch?: true }, command: Command) => {
      const namedElection = (await clientOf(targetOf(command))).election(name);
      if (!flags.watch) return showLeader(command, await namedElection.leader());
      exitOnClosedPipe();
      for await (const leader of namedElection.observe()) showLeader(command, leader);
    });
}

export function addSequenceCommands(program: Command): void {
  const sequence = addClusterCommand(program, {
    name: 'sequence',
    summary: 'generate unique, increasing numbers',
    examples: { 'Number a build': 'kommander sequence next builds' },
  });
  addCommand(sequence, {
    name: 'next',
    summary: 'print the next number',
    examples: {
      'Take 100 numbers, and print the first': 'kommander sequence next ids --count 100',
    },
  })
    .argument('<NAME>')
    .option('--count <N>', 'take this many consecutive numbers', '1')
    .action(async (name: string, flags: { count: string }, command: Command) => {
      const count = countIn('--count', flags.count, 1);
      showNumber(command, await (await clientOf(targetOf(command))).sequence(name).reserve(count));
    });
  addCommand(sequence, {
    name: 'last',
    summary: 'print the highest number that was given, or 0',
    examples: { 'See the last build': 'kommander sequence last builds' },
  })
    .argument('<NAME>')
    .action(async (name: string, _: object, command: Command) => {
      showNumber(command, await (await clientOf(targetOf(command))).sequence(name).last());
    });
}

async function printLocks(command: Command, prefix: string): Promise<void> {
  const locks = await (await clientOf(targetOf(command))).listLocks({ prefix });
  const rows = locks.map(({ name, nodeId, token, waiting }) => [
    name,
    nodeId || '-',
    `${token}`,
    `${waiting}`,
  ]);
  const heads = ['name', 'holder', 'token', 'waiting'];
  show(command, { locks }, () => tableText(heads, rows) || 'no lock is held\n');
}

function showLeader(command: Command, leader: ElectedLeader | undefined): void {
  const json = { token: leader?.token ?? 0, value: leader?.value ?? null };
  show(command, json, ({ value }) => linesText([value ?? '']));
}

function showNumber(command: Command, number: number): void {
  show(command, { number }, () => `${number}\n`);
}
