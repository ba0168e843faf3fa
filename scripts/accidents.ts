// Plays twelve accidents with real processes, and checks that `kommander explain`, the dashboard
// and the metrics name each cause. It moves into network and mount namespaces of its own first, so
// that its firewall and mounts touch nothing else.

import { spawnSync } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { resolve } from 'node:path';
import process from 'node:process';
import { after, test } from 'node:test';
import { parseArgs } from 'node:util';
import { accidents } from '../test/accidents/catalogue.ts';
import { play } from '../test/accidents/play.ts';
import { openBrowser } from '../test/support/browser.ts';

const usage = `npm run accidents -- [--only NAME]… [--pictures DIR]

  --only NAME     ${Object.keys(accidents).join(', ')}
  --pictures DIR  keeps pictures of the dashboard, the output of explain and doctor, and the logs

Exit code 0: all passed; 1: one failed; 2: wrong arguments; 77: this machine cannot do it.
`;
/** Set in the process that has its namespaces. */
const namespaceVariable = 'ACCIDENTS_NAMESPACE';

const { only = Object.keys(accidents), pictures } = readArguments();
enterNamespaces();
// All nodes load the same sources, as in `npm test`.
process.env.NODE_COMPILE_CACHE ??= resolve(import.meta.dirname, '../.kommander/compile-cache');
if (pictures !== undefined) mkdirSync(pictures, { recursive: true });
const browser = await openBrowser();
after(() => browser.close());
for (const [name, accident] of Object.entries(accidents)) {
  const record = pictures && resolve(pictures, name);
  if (only.includes(name)) test(name, (t) => play(t, accident, { browser, record }));
}

function readArguments(): { readonly only?: string[]; readonly pictures?: string } {
  try {
    const { values } = parseArgs({
      options: {
        only: { type: 'string', multiple: true },
        pictures: { type: 'string' },
        help: { type: 'boolean' },
      },
    });
    const unknown = values.only?.find((name) => !Object.hasOwn(accidents, name));
    if (unknown !== undefined) throw new Error(`--only: there is no "${unknown}"`);
    if (!values.help) return values;
    process.stdout.write(usage);
    process.exit(0);
  } catch (error) {
    process.stderr.write(`${String(error)}\n\n${usage}`);
    process.exit(2);
  }
}

function enterNamespaces(): void {
  if (process.env[namespaceVariable] === undefined) {
    const unshare = ['unshare', '--net', '--mount'] as const;
    mustRun(...unshare, 'true');
    // Variables of the user's own cluster must not reach the commands.
    const others = Object.entries(process.env).filter(([name]) => !name.startsWith('KOMMANDER_'));
    const env = {
      ...Object.fromEntries(others),
      [namespaceVariable]: 'own',
      PATH: `${process.env.PATH}:/usr/sbin`,
    };
    process.execve?.('/usr/bin/env', ['env', ...unshare, ...process.argv], env);
  }
  mustRun('ip', 'link', 'set', 'lo', 'up');
  mustRun('nft', 'list', 'tables');
  mustRun('strace', 'true');
  mustRun('faketime', 'now', 'true');
  mustRun('chromium', '--version');
}

function mustRun(command: string, ...parameters: readonly string[]): void {
  const { error, status, stderr } = spawnSync(command, parameters, { encoding: 'utf8' });
  if (status === 0) return;
  const needs = 'Linux, root, ip, nft, strace, faketime and chromium';
  process.stderr.write(`accidents: needs ${needs}: ${error?.message ?? stderr.trim()}\n`);
  process.exit(77);
}
