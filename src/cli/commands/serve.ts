// `kommander serve` and `kommander demo`: declares both commands, reads their options, and starts
// the server or the demo.

import type { Command } from 'commander';
import { isKommanderError, KommanderError } from '../../base/errors.ts';
import { readServeOptions, type ServeOptions } from '../../server/options/serve.ts';
import { configOption, serveOptionTable } from '../../server/options/serve-table.ts';
import { importOwn } from '../../server/own-modules.ts';
import { backupOf } from '../../server/serve/backup.ts';
import { exitProcess, ownPosition } from '../../supervisor/index.ts';
import { systemClock } from '../../time/system-clock.ts';
import { badOption } from '../arguments.ts';
import { addCommand, addOptions } from '../command.ts';
import { demoOptionTable, readDemoOptions } from '../demo/options.ts';
import { exitCodes, reportFailure } from '../terminal/failure.ts';
import { isJson, note, show } from '../terminal/output.ts';

/** The headings of the help, by the first option below each. */
const serveHeadings = {
  nodeId: 'Node and cluster:',
  security: 'Security:',
  http: 'HTTP API:',
  data: 'Storage:',
  partitions: 'Partitions:',
  quotaBytes: 'Memory and replicas:',
  sessionMs: 'Limits and tuning:',
  logLevel: 'Options:',
} satisfies Partial<Record<keyof typeof serveOptionTable, string>>;

export function addServeCommand(program: Command, entryFile: string): void {
  const command = addCommand(program, {
    name: 'serve',
    summary: 'run a node with your services or a key-value store',
    description:
      'Runs one node of a cluster behind HTTP: with the services that FILE exports, or else with a key-value store. On SIGTERM or SIGINT it completes ' +
      'pending requests, hands leadership over and exits with 0. On SIGHUP it reloads its settings.\n\n' +
      'Every option is also an environment variable (KOMMANDER_NODE_ID) and a key of the file (nodeId or node-id). ' +
      'A flag wins over a variable, and a variable over the file. Times and sizes may have units: 5s, 64MiB.',
    examples: {
      'Develop a service': 'kommander serve ./shop.ts --watch',
      'Start one of three first members':
        'kommander serve --node-id a --http 127.0.0.1:7101 --data ./data/a \\\n' +
        '--members a=127.0.0.1:8001,b=127.0.0.1:8002,c=127.0.0.1:8003',
      'Add a node to that cluster':
        'kommander serve --node-id d --http 127.0.0.1:7104 --data ./data/d \\\n' +
        '--listen 127.0.0.1:8004 --join 127.0.0.1:8001',
      'Use all cores of one of three hosts':
        'kommander serve --nodes cores --node-id a --data ./data --partitions 64 \\\n' +
        '--members a=10.0.0.1:8001,b=10.0.0.2:8001,c=10.0.0.3:8001 \\\n' +
        '--security shared-secret --secret-file secret',
      'Take the options from a file': 'kommander serve --config kommander.json',
    },
  });
  addOptions(command, { ...serveOptionTable, config: configOption }, serveHeadings);
  command.option('--check', 'check the options, tokens, certificates and secrets, and exit');
  command.argument('[FILE]', 'a module that exports services');
  command.action(async (file: string | undefined, flags: Record<string, string | boolean>) => {
    if (file !== undefined && flags.machines !== undefined)
      throw badOption('--machines', String(flags.machines), 'FILE is given too: leave one out');
    const sources = { flags: { machines: file, ...flags }, environment: process.env };
    const options = readServeOptions(sources);
    // With `--nodes`, this process starts the nodes as children; only they have a position.
    const isParent = options.nodes !== undefined && ownPosition(process.env) === undefined;
    const multiNode = isParent ? await import('../../server/serve/several-nodes.ts') : undefined;
    const nodes = multiNode?.plannedNodes(options, sources) ?? [];
    if (flags.check) {
      const { checkSecurity } = await import('../../server/serve/security.ts');
      for (const warning of await checkSecurity(options)) note(command, `warning: ${warning}`);
      for (const otherNode of nodes.slice(1)) await checkSecurity(otherNode.options);
      const { importMachines, warningsOf } = await import('../../server/serve/services.ts');
      for (const { advice } of warningsOf(options)) note(command, `warning: ${advice}`);
      if (options.machines !== undefined) await importMachines(options.machines);
      const backup = backupOf(options);
      // Like a normal start, this does not contact the backup store, which may be unavailable.
      if (backup !== undefined)
        await (await import('../../offline/index.ts')).backupSettings(backup, systemClock);
      const verdict = { node: options.nodeId, valid: true };
      show(command, verdict, ({ node }) => `the settings of node ${node} are valid\n`);
      return;
    }
    if (multiNode !== undefined) process.exit(await multiNode.runNodes(options, nodes, entryFile));
    if (options.watch) {
      const { enterWatch } = await import('../../server/serve/restarts.ts');
      await enterWatch(options, entryFile, (line) => note(command, line));
    }
    const { runServe } = await importOwn(() => import('../../server/serve/serve.ts'));
    // The server's listeners (signals, standard input) must not keep a failed process alive.
    await exitProcess(
      systemClock,
      await runServe(options, sources, isJson(command)).catch((error: unknown) =>
        reportFailedStart(command, options, error),
      ),
    );
  });
}

/**
 * A failure that a restart cannot fix has an exit code of its own, so that a service manager can be
 * told not to try again.
 */
function reportFailedStart(command: Command, options: ServeOptions, error: unknown): number {
  if (isKommanderError(error, 'MEMORY_FULL')) {
    const { code, details, message } = error;
    // The node does not know where its limit comes from.
    const isByOption = details.reason === 'resident' && details.bytesMax === options.memoryBytesMax;
    const advice = isByOption ? `, with --memory-bytes-max ${details.neededBytes}` : '';
    reportFailure(command, new KommanderError(message + advice, { code, details }));
    return exitCodes.tooLarge;
  }
  const exitCode = reportFailure(command, error);
  return isKommanderError(error, 'NODE_REMOVED') ? exitCodes.removed : exitCode;
}

export function addDemoCommand(program: Command, entryFile: string): void {
  const command = addCommand(program, {
    name: 'demo',
    summary: 'run a three-node cluster on this host and watch it',
    description:
      'Starts three nodes as processes on this host, writes to all partitions from many clients, reads back, ' +
      'and checks at the end that no acknowledged write is missing. Ctrl-C ends it.',
    examples: {
      'Kill a leader every five seconds': 'kommander demo --kill-leader-every 5',
      'Measure for ten seconds': 'kommander demo --seconds 10 --output json',
    },
  });
  addOptions(command, demoOptionTable);
  command.action(async (flags: Record<string, unknown>) => {
    const options = readDemoOptions({ ...flags, json: isJson(command) || flags.json === true });
    const { runDemo } = await import('../demo/demo.ts');
    process.exitCode = await runDemo(options, entryFile, (text) =>
      note(command, ...text.split('\n')),
    );
  });
}
