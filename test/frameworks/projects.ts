// A project of a user outside this repository, with the packed package from npm's hands, and the
// servers that run in it.

import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import process from 'node:process';
import type { TestContext } from 'node:test';
import { promisify } from 'node:util';
import { root } from '../support/pages.ts';
import { allReady } from '../support/ready.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until, waitMsMax } from '../support/until.ts';

type Variables = Readonly<Record<string, string>>;

export interface Server {
  readonly url: string;
  output(): string;
  /** Signals all its processes, and resolves when they have ended. */
  end(signal: NodeJS.Signals): Promise<void>;
}

/** Installs what the project's `package.json` names, and the package, which is built. */
export async function install(t: TestContext, project: string): Promise<void> {
  const folder = temporaryDirectory(t);
  await run(root, `npm pack --silent --ignore-scripts --pack-destination "${folder}"`);
  const archive = path.join(folder, readdirSync(folder)[0] ?? '');
  const flags = '--ignore-scripts --prefer-offline --no-audit --no-fund';
  await run(project, `npm install ${flags} "${archive}"`);
}

/** @returns what the command has printed */
export async function run(cwd: string, command: string, variables?: Variables): Promise<string> {
  const options = { cwd, env: environmentOf(cwd, variables), timeout: 2 * waitMsMax };
  const { stdout, stderr } = await promisify(execFile)('sh', ['-c', command], options);
  return stdout + stderr;
}

/** Starts a server, which finds its port in the variable PORT. */
export function serve(
  t: TestContext,
  { cwd, command, port }: { readonly cwd: string; readonly command: string; readonly port: number },
  variables?: Variables,
): Server {
  const place = { PORT: String(port), HOST: '127.0.0.1', HOSTNAME: '127.0.0.1' };
  const env = environmentOf(cwd, { ...place, ...variables });
  const child = spawn('sh', ['-c', `exec ${command}`], { cwd, env, detached: true });
  let output = '';
  for (const stream of [child.stdout, child.stderr])
    stream.setEncoding('utf8').on('data', (text: string) => (output += text));
  let hasEnded = false;
  const closed = once(child, 'close').then(() => (hasEnded = true));
  async function end(signal: NodeJS.Signals): Promise<void> {
    if (!hasEnded && child.pid !== undefined) process.kill(-child.pid, signal);
    await until(`${command} ends at ${signal}`, () => hasEnded);
    await closed;
  }
  t.after(async () => {
    await end('SIGKILL');
    if (Reflect.get(t, 'passed') !== true) console.log(`== ${command} at ${port}\n${output}`);
  });
  return { url: `http://127.0.0.1:${port}`, output: () => output, end };
}

export async function untilReady({ url }: Server): Promise<void> {
  await allReady([{ url: `${url}/kommander` }]);
}

export function edit(file: string, from: string, to: string): void {
  const text = readFileSync(file, 'utf8');
  if (!text.includes(from)) throw new Error(`${file} lacks ${from}`);
  writeFileSync(file, text.replace(from, to));
}

/** Without what npm and the test runner have set for this repository. */
function environmentOf(cwd: string, variables: Variables = {}): NodeJS.ProcessEnv {
  const isOurs = /^(?:npm_config_(?:workspaces|legacy_peer_deps|local_prefix)|NODE_(?:ENV|TEST))/i;
  const others = Object.entries(process.env).filter(([name]) => !isOurs.test(name));
  const folders = [path.dirname(process.execPath), path.join(cwd, 'node_modules/.bin')];
  const PATH = [...folders, process.env.PATH].join(path.delimiter);
  return { ...Object.fromEntries(others), PATH, NEXT_TELEMETRY_DISABLED: '1', ...variables };
}
