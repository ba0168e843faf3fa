// The image and deploy/compose. Docker Compose reads the file; this test does the engine's part
// with what it prints.

import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { must } from '../../src/base/assert.ts';
import { createClient } from '../../src/client/with-recipes.ts';
import { untilPasses } from '../support/until.ts';
import { checkBlog, type Kind } from './blog.ts';
import { bind, type Container, type Environment, fileSystem, startContainer } from './container.ts';
import { checkHeap, heapLimitCode } from './heap.ts';
import type { Image } from './image.ts';
import { keyStore, underLoad } from './load.ts';
import { forward, type Network, openNetwork, type Plug } from './network.ts';
import { copyRecipe, guideCommands, passed, run, shell } from './programs.ts';

interface Service {
  readonly image: string;
  readonly init?: boolean;
  readonly entrypoint: readonly string[] | null;
  /** Null: passed on from .env, which lacks it. */
  readonly environment: Readonly<Record<string, string | null>>;
  /** In bytes. */
  readonly mem_limit: string;
  readonly read_only: boolean;
  readonly stop_grace_period: string;
  readonly tmpfs: readonly string[];
  readonly ulimits: { readonly nofile: number };
  readonly volumes: readonly { source: string; target: string }[];
  readonly ports: readonly { host_ip: string; published: string; target: number }[];
}

interface Project {
  readonly image: Image;
  readonly network: Network;
  services: Readonly<Record<string, Service>>;
  readonly running: Map<string, Container & Plug>;
}

export async function check(image: Image): Promise<void> {
  copyRecipe('compose');
  await assert.rejects(readServices(), /set it in \.env/);
  await shell(guideCommands('Docker Compose'));
  const services = await readServices();
  passed('docker compose config accepts the file, but not without credentials');

  const environment = {
    ...image.environment,
    KOMMANDER_NODE_ID: 'a',
    KOMMANDER_MEMBERS: 'a=a:8001',
  };
  const open = startContainer({
    ...image,
    environment,
    name: 'open',
    mounts: [],
    isReadOnly: true,
  });
  assert.equal(await open.exited, 2, open.output());
  assert.match(open.output(), /without authentication/);
  passed('the image does not start without authentication');

  const project: Project = { image, services, network: await openNetwork(), running: new Map() };
  await checkStart(project);
  await checkReplacement(project);
}

export async function checkWithBlog(image: Image): Promise<void> {
  copyRecipe('compose');
  await shell(guideCommands('Docker Compose'));
  async function servicesFor(kind: Kind): Promise<Project['services']> {
    await shell(`KIND=${kind}\n${guideCommands('Choose what the containers run')}`);
    const services = await readServices();
    for (const service of Object.values(services)) assert.equal(service.image, 'app');
    return services;
  }
  const network = await openNetwork();
  // The ports of the program include those of the module.
  const project: Project = {
    image,
    network,
    services: await servicesFor('program'),
    running: new Map(),
  };
  const [urls, webUrls] = [publishPorts(project, 7101), publishPorts(project, 3000)];
  project.services = await servicesFor('module');
  for (const name of Object.keys(project.services)) await up(project, name);
  await healthy(project);
  await must(project.running.get('a'), 'a runs').exec('kommander', 'status');
  await checkBlog({
    kind: 'module',
    urls,
    webUrls,
    token: tokenOf(project),
    flags: '',
    backup: 'backups/kommander',
    restart: () => replaceEach(project),
    async change(kind) {
      project.services = await servicesFor(kind);
      await replaceEach(project);
    },
  });
}

async function readServices(): Promise<Project['services']> {
  const text = await shell('docker-compose config --format json');
  return (JSON.parse(text) as Pick<Project, 'services'>).services;
}

function tokenOf({ services }: Project): string {
  return must(services.a?.environment.KOMMANDER_HTTP_TOKEN ?? undefined, 'it is required');
}

async function replaceEach(project: Project): Promise<void> {
  for (const name of Object.keys(project.services)) {
    await down(project, name);
    await up(project, name);
    await healthy(project);
  }
}

async function checkStart(project: Project): Promise<void> {
  const a = await up(project, 'a');
  await untilPasses(() => assert.match(a.output(), /kommander ready .* wal=segment/));
  await assert.rejects(a.exec(...project.image.healthCheck), { code: 1, stdout: /forming/ });
  const [b] = await Promise.all([up(project, 'b'), up(project, 'c')]);
  await healthy(project);
  await a.exec('kommander', 'put', 'greeting', 'hello');
  assert.equal(await b.exec('kommander', 'get', 'greeting'), 'hello');
  passed('one service is unhealthy, three are healthy; commands work inside');

  assert.match(
    await a.exec('node', '-p', 'fs.readFileSync("/proc/1/status", "utf8")'),
    /Uid:\t10001/,
  );
  await assert.rejects(a.exec('node', '-e', 'fs.mkdirSync("/new")'), /EROFS/);
  await a.signal('HUP');
  await untilPasses(() => assert.match(a.output(), /settings-reloaded/));
  passed('process 1 is not root, has a read-only root, and reloads on SIGHUP');

  const memoryBytes = Number(project.services.a?.mem_limit);
  checkHeap(Number(await a.exec('node', '-p', heapLimitCode)), memoryBytes);
  passed('the heap follows the memory limit');
}

async function checkReplacement(project: Project): Promise<void> {
  const names = Object.keys(project.services);
  const urls = publishPorts(project, 7101);
  assert.equal((await fetch(`${urls[0]}/v1/status`)).status, 401);
  const token = tokenOf(project);
  for (const page of ['/', '/metrics']) {
    const answer = await fetch(`${urls[0]}${page}`, {
      headers: { authorization: `Bearer ${token}` },
    });
    assert.equal(answer.status, 200, page);
  }
  passed('the published ports need the token, and have the dashboard and the metrics');

  const client = createClient({ urls, token });
  const figures = await underLoad(keyStore(client), () => replaceEach(project));
  passed(`replaced one at a time: ${figures}`);

  await checkStaleName(project);

  await Promise.all(names.map((name) => down(project, name)));
  await Promise.all(names.map((name) => up(project, name)));
  await healthy(project);
  assert.equal((await client.get('greeting'))?.text(), 'hello');
  passed('down and up keep the data');
}

/** If the leader b stopped before c has found a, no two nodes could talk. */
async function checkStaleName(project: Project): Promise<void> {
  const { image, running } = project;
  const leadByB = 'for p in 0 1 2 3 4 5 6 7 8; do kommander transfer $p b; done';
  await shell(`set -a; . ./.env; ${leadByB}`);
  const forget = must(running.get('c'), 'c runs').pin(
    'a',
    must(running.get('a'), 'a runs').address,
  );
  await down(project, 'a');
  const a = await up(project, 'a');
  const stdout = /\["a member has not found this node yet"\]/;
  await untilPasses(() => assert.rejects(a.exec(...image.healthCheck), { stdout }));
  await sleep(5_000);
  await assert.rejects(a.exec(...image.healthCheck), { stdout });
  forget();
  await healthy(project);
  passed('a node that has caught up is unhealthy while a follower still has its old address');
}

/** Publishes one port of every container. @returns the URLs */
function publishPorts({ services, running }: Project, port: number): string[] {
  return Object.entries(services).map(([name, { ports }]) => {
    const { host_ip: host, published } = must(
      ports.find(({ target }) => target === port),
      'the file publishes the port',
    );
    forward({ host, port: Number(published) }, () => {
      const container = running.get(name);
      return container === undefined ? [] : [{ host: container.address, port }];
    });
    return `http://${host}:${published}`;
  });
}

async function up(project: Project, name: string): Promise<Container> {
  const { image, network, services, running } = project;
  const service = must(services[name], 'the file has the service');
  // A new volume gets the content and the owner that its folder has in the image.
  for (const { source, target } of service.volumes)
    if (!existsSync(source)) await run('cp', '-a', image.root + target, source);
  const plug = await network.plug(name);
  const variables = Object.entries(service.environment).filter(([, value]) => value !== null);
  const container = startContainer({
    ...image,
    name,
    // Docker's own init process is tini too.
    command: [...(service.init ? ['tini', '--'] : []), ...(service.entrypoint ?? image.command)],
    network: plug.network,
    environment: { ...image.environment, ...(Object.fromEntries(variables) as Environment) },
    isReadOnly: service.read_only,
    openFilesMax: service.ulimits.nofile,
    memoryBytesMax: Number(service.mem_limit),
    mounts: [
      ...plug.mounts,
      fileSystem('cgroup', '/sys/fs/cgroup', 'ro'),
      ...service.tmpfs.map((target) => fileSystem('tmpfs', target, 'noexec')),
      ...service.volumes.map(({ source, target }) => bind(source, target, 'rw')),
    ],
  });
  running.set(name, { ...container, ...plug });
  publishNames(project);
  return container;
}

async function down(project: Project, name: string): Promise<void> {
  const container = must(project.running.get(name), 'the service runs');
  const grace = must(project.services[name], 'the file has the service').stop_grace_period;
  assert.equal(await container.stop(Number.parseInt(grace, 10)), 0, container.output());
  project.running.delete(name);
  publishNames(project);
  await container.remove();
}

function publishNames({ network, running }: Project): void {
  network.publish([...running].map(([name, { address }]) => [name, address]));
}

async function healthy({ image, running }: Project): Promise<void> {
  for (const each of running.values())
    await untilPasses(() => each.exec(...image.healthCheck), 2_000);
}
