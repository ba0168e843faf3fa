// Builds an image by following a Dockerfile of deploy/container; an instruction that is not known
// here is an error. This machine's /usr and this Node.js stand in for the base of the first stage.
// The last stage has no base, or an image that was built here, so it is complete.

import assert from 'node:assert/strict';
import {
  copyFileSync,
  cpSync,
  existsSync,
  globSync,
  readFileSync,
  realpathSync,
  statSync,
  symlinkSync,
} from 'node:fs';
import path from 'node:path';
import { must } from '../../src/base/assert.ts';
import {
  bind,
  type Environment,
  fileSystem,
  type Mount,
  startContainer,
  systemRoot,
} from './container.ts';
import { folder, projectRoot, run, shell } from './programs.ts';

export interface Image {
  readonly root: string;
  environment: Environment;
  directory: string;
  user: string;
  entrypoint: readonly string[];
  /** The entrypoint with its usual arguments. */
  command: readonly string[];
  healthCheck: readonly string[];
}

export const baseDockerfile = 'deploy/container/Dockerfile';

/** The instructions of a Dockerfile, each with the rest of its line. */
function instructions(file: string): (readonly [string, string])[] {
  const text = readFileSync(file, 'utf8');
  const lines = text.replaceAll('\\\n', '').matchAll(/^([^#\s]+) (.*)$/gm);
  return [...lines].map(([, name = '', rest = '']) => [name, rest]);
}

export function imageEnvironment(): Environment {
  const all = instructions(path.join(projectRoot, baseDockerfile));
  return variablesIn(all.flatMap(([name, rest]) => (name === 'ENV' ? rest : [])).join(' '));
}

function variablesIn(text: string): Environment {
  const pairs = text.split(/ +/).map((pair) => pair.split(/=(.*)/, 2) as [string, string]);
  return Object.fromEntries(pairs);
}

/**
 * @param given  the folder that `docker build` would get
 * @param file   the Dockerfile, in that folder
 * @param images those that `FROM` may name
 */
export async function buildImage(
  given: string,
  file: string,
  images: Readonly<Record<string, Image>> = {},
): Promise<Image> {
  const mounts = await baseMounts();
  const context = withoutIgnored(given);
  let stage: Image | undefined;
  for (const [name, rest] of instructions(path.join(given, file))) {
    if (name === 'FROM') stage = await newStage(rest, images);
    assert.ok(stage, 'a Dockerfile begins with FROM');
    const list = (): string[] => JSON.parse(rest.slice(rest.indexOf('['))) as string[];
    if (name === 'RUN') await runStep(stage, rest, mounts);
    else if (name === 'COPY') await copyStep(stage, rest.split(/ +/), context);
    else if (name === 'WORKDIR') stage.directory = rest;
    else if (name === 'USER') stage.user = rest;
    else if (name === 'ENV') stage.environment = { ...stage.environment, ...variablesIn(rest) };
    else if (name === 'HEALTHCHECK') stage.healthCheck = list();
    else if (name === 'ENTRYPOINT') stage.entrypoint = list();
    else if (name === 'CMD') stage.command = [...stage.entrypoint, ...list()];
    else assert.match(name, /^(?:FROM|VOLUME|EXPOSE)$/);
  }
  return must(stage, 'a Dockerfile has a stage');
}

/** Follows the plain patterns of a .dockerignore. */
function withoutIgnored(context: string): string {
  if (!existsSync(`${context}/.dockerignore`)) return context;
  const patterns = readFileSync(`${context}/.dockerignore`, 'utf8').match(/^[^#\n].*$/gm) ?? [];
  const filter = (source: string): boolean =>
    !patterns.some((pattern) => path.matchesGlob(path.relative(context, source), pattern));
  cpSync(context, 'context', { recursive: true, filter });
  return 'context';
}

async function newStage(from: string, images: Readonly<Record<string, Image>>): Promise<Image> {
  const [base = '', , name = 'final'] = from.split(' ');
  const built = images[base];
  if (built !== undefined) {
    await run('cp', '-al', built.root, name);
    return { ...built, root: path.resolve(name) };
  }
  assert.match(base, new RegExp(`^scratch$|^node:${Number.parseInt(process.versions.node, 10)}-`));
  const root = base === 'scratch' ? folder(name) : systemRoot(name);
  const commands = { entrypoint: [], command: [], healthCheck: [] };
  return { root, environment: {}, directory: '/', user: '0:0', ...commands };
}

/** With the settings and the cache of this machine's npm, so that it uses the usual registry. */
async function baseMounts(): Promise<Mount[]> {
  const programs = folder('programs');
  copyFileSync(process.execPath, `${programs}/node`);
  symlinkSync('/npm/bin/npm-cli.js', `${programs}/npm`);
  const npm = path.join(realpathSync(await shell('command -v npm')), '../..');
  const settings = await run('npm', 'config', 'get', 'userconfig');
  const cache = folder(await run('npm', 'config', 'get', 'cache'));
  return [
    ...['/usr', '/etc', realpathSync('/etc/resolv.conf'), settings]
      .filter(existsSync)
      .map((each) => bind(each, each)),
    fileSystem('tmpfs', '/tmp'),
    bind(programs, '/usr/local/bin'),
    bind(npm, '/npm'),
    bind(cache, cache, 'rw'),
  ];
}

async function runStep(stage: Image, script: string, mounts: readonly Mount[]): Promise<void> {
  // This machine's /usr must have those packages already.
  if (script.startsWith('apt-get ')) return;
  const forNpm = Object.entries(process.env as Environment).filter(([name]) =>
    /^(?:HOME|NODE_EXTRA_CA_CERTS|npm_config_(?:registry|cache|\w+config)|\w+_proxy)$/i.test(name),
  );
  const environment = { ...Object.fromEntries(forNpm), PATH: '/usr/local/bin:/usr/bin' };
  const command = ['/bin/sh', '-c', script];
  const capabilities = ['CHOWN', 'DAC_OVERRIDE', 'FOWNER'];
  const step = startContainer({
    ...stage,
    name: 'build',
    command,
    environment,
    mounts,
    capabilities,
  });
  assert.equal(await step.exited, 0, step.output());
}

async function copyStep(stage: Image, words: readonly string[], context: string): Promise<void> {
  const flag = (name: string): string | undefined =>
    words.find((word) => word.startsWith(`--${name}=`))?.split('=')[1];
  const paths = words.filter((word) => !/^--(?:from|chown)=/.test(word));
  const target = folder(stage.root + path.resolve(stage.directory, must(paths.pop(), 'a target')));
  for (const pattern of paths) {
    const sources = globSync(path.join(flag('from') ?? context, pattern));
    assert.notEqual(sources.length, 0, `COPY finds no ${pattern}`);
    for (const source of sources)
      await run('cp', '-a', statSync(source).isDirectory() ? `${source}/.` : source, target);
  }
  await run('chown', '-R', flag('chown') ?? '0:0', target);
}
