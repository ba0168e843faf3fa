// deploy/systemd on three machines: containers whose process 1 is a real systemd. They have this
// machine's /usr, read-only, but of its units only the journal.

import assert from 'node:assert/strict';
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs';
import { setDefaultCACertificates } from 'node:tls';
import { createClient } from '../../src/client/with-recipes.ts';
import { untilPasses } from '../support/until.ts';
import { callers, checkBlog, type Deployment, flagsOf, type Kind, projectFolder } from './blog.ts';
import { bind, fileSystem, type Mount, startContainer, systemRoot } from './container.ts';
import type { Image } from './image.ts';
import { keyStore, underLoad } from './load.ts';
import { type Network, openNetwork } from './network.ts';
import { copyRecipe, folder, guideCommands, passed, projectRoot, shell } from './programs.ts';

interface Machine {
  readonly host: string;
  readonly address: string;
  readonly url: string;
  shell(script: string): Promise<string>;
}

const settingsFile = '/etc/kommander/kommander.json';

export async function check(image: Image): Promise<void> {
  const machines = await bootAll(image, []);
  const [a, b, c] = machines;
  await installAll(machines);
  passed('three machines form a cluster');
  await checkHardening(a);

  const token = readFileSync('tokens', 'utf8').trim();
  const client = createClient({ urls: machines.map(({ url }) => url), token });
  const figures = await underLoad(keyStore(client), async () => {
    await checkReload(a);
    await restartEach(machines);
    await b.shell('systemctl kill --signal KILL kommander');
    await reaches(b, { NRestarts: '1', SubState: 'running' });
    await ready(b);
  });
  passed(`reloads, a restart of each node, and one by systemd after SIGKILL: ${figures}`);
  await checkExitCodes(c, `--url ${a.url} --ca certs/ca.pem --token-file tokens`);
}

export async function checkWithBlog(image: Image): Promise<void> {
  // One folder in all three machines stands in for a shared file system.
  const shared = bind(folder('backups'), '/mnt/backups', 'rw');
  await shell(`cp -a ${projectFolder} app`);
  const machines = await bootAll(image, [shared, bind('app', '/opt/app')]);
  async function choose(kind: Kind): Promise<void> {
    for (const machine of machines)
      await machine.shell(`KIND=${kind}\n${guideCommands('Add your project')}`);
  }
  await choose('program');
  await installAll(machines);
  const [a] = machines;
  await assert.rejects(a.shell('systemctl reload kommander'), /not applicable/);
  const deployment: Deployment = {
    kind: 'program',
    urls: machines.map(({ url }) => url),
    webUrls: machines.map(({ host }) => `http://${host}:3000`),
    token: readFileSync('tokens', 'utf8').trim(),
    flags: '--ca certs/ca.pem',
    backup: 'backups/kommander',
    restart: () => restartEach(machines),
    async change(kind) {
      await choose(kind);
      await restartEach(machines);
    },
  };
  await checkBlog(deployment);
  await checkHardening(a);
  await checkNextVersion(deployment, machines);
}

/** The installed command freezes an edit, and the nodes migrate within their sandbox. */
async function checkNextVersion(
  deployment: Deployment,
  machines: readonly Machine[],
): Promise<void> {
  const tag = '0001_index';
  const journalFile = 'app/drizzle/meta/_journal.json';
  const journal = JSON.parse(readFileSync(journalFile, 'utf8')) as { entries: object[] };
  journal.entries.push({ ...journal.entries[0], idx: 1, tag });
  writeFileSync(journalFile, JSON.stringify(journal));
  await shell(`cp ${projectRoot}/test/fixtures/blog-migrations/${tag}.sql app/drizzle
    kommander freeze app/blog.ts`);
  for (const machine of machines)
    await machine.shell(`sed -i 's/"balance"/"workerThread": true, &/' ${settingsFile}`);
  const figures = await underLoad(callers(deployment), async () => {
    await deployment.restart();
    const schema = (): Promise<string> => shell(`kommander sql blog ${flagsOf(deployment)}`);
    await untilPasses(async () => assert.match(await schema(), /articles_by_author/), 3_000);
  });
  passed(`the next version migrates, on nodes with a thread of their own: ${figures}`);
  for (const machine of machines) {
    await machine.shell(guideCommands('Reload the unit'));
    await logs(machine, /"changed":\["logLevel"\],"needsRestart":\[\]/);
    assert.doesNotMatch(await machine.shell('journalctl -u kommander -o cat'), /two-copies/);
  }
  passed("the project's copy of Kommander has the signals of the unit");
}

async function bootAll(
  image: Image,
  mounts: readonly Mount[],
): Promise<[Machine, Machine, Machine]> {
  copyRecipe('systemd');
  await shell(guideCommands('Create credentials'));
  setDefaultCACertificates([readFileSync('certs/ca.pem')]);
  const network = await openNetwork();
  const start = (name: string): Promise<Machine> => boot({ image, network, mounts }, name);
  const machines = await Promise.all([start('a'), start('b'), start('c')]);
  network.publish(machines.map(({ host, address }) => [host, address]));
  return machines;
}

async function installAll(machines: readonly Machine[]): Promise<void> {
  for (const machine of machines) await machine.shell(guideCommands('Install the unit'));
  for (const machine of machines) await ready(machine);
}

async function restartEach(machines: readonly Machine[]): Promise<void> {
  for (const machine of machines) await machine.shell(guideCommands('Restart the nodes'));
}

async function checkHardening(machine: Machine): Promise<void> {
  assert.equal(await machine.shell('systemd-analyze verify --man=no kommander.service 2>&1'), '');
  const report = await machine.shell(
    'systemd-analyze security --offline=yes --threshold=20 kommander.service',
  );
  passed(`systemd-analyze verify is silent; security: ${/: ([\d.]+ \w+).*$/.exec(report)?.[1]}`);
  const facts = await machine.shell(
    `cd /proc/${await property(machine, 'MainPID')}; cat status limits mounts`,
  );
  for (const fact of [
    /^Uid:\t[1-9]/m,
    /^CapBnd:\t0+$/m,
    /^Seccomp:\t2/m,
    /open files +16384/,
    / \/ \w+ ro,/,
  ])
    assert.match(facts, fact);
  await logs(machine, /kommander ready .* wal=segment/);
  passed('user, file limit, system call filter and read-only root are in force');
}

async function checkReload(machine: Machine): Promise<void> {
  const MainPID = await property(machine, 'MainPID');
  await machine.shell(guideCommands('Reload the unit'));
  await logs(machine, /"changed":\["logLevel"\],"needsRestart":\[\]/);
  const reloadAfter = (edit: string): Promise<string> =>
    machine.shell(`sed -i '${edit}' ${settingsFile}; systemctl reload kommander`);
  await assert.rejects(reloadAfter('s/"debug"/"loud"/'));
  await logs(machine, /"loud" is not valid/);
  await machine.shell(`kill -HUP ${MainPID}`);
  await logs(machine, /settings-not-reloaded/);
  await reloadAfter('s/"loud"/"warn", "watchesMax": 9/');
  await logs(machine, /"changed":\["logLevel"\],"needsRestart":\["watchesMax"\]/);
  await reaches(machine, { MainPID, SubState: 'running' });
  passed('reload changes the level, fails on a bad file, and names what needs a restart');
}

async function checkExitCodes(c: Machine, clientFlags: string): Promise<void> {
  await c.shell('systemctl stop kommander');
  await reaches(c, { SubState: 'dead', ExecMainStatus: '0' });
  await c.shell(`chmod 600 ${settingsFile}; systemctl start kommander`);
  await reaches(c, { SubState: 'failed', ExecMainStatus: '2' });
  await c.shell(
    `chmod 640 ${settingsFile}; chmod 0 /var/lib/kommander/node; systemctl start kommander`,
  );
  await reaches(c, { SubState: 'auto-restart', ExecMainStatus: '1' });
  await c.shell('chmod 700 /var/lib/kommander/node');
  await ready(c);
  await shell(`kommander members remove c ${clientFlags}`);
  await reaches(c, { SubState: 'dead', ExecMainStatus: '0' });
  await c.shell('systemctl start kommander');
  await reaches(c, { SubState: 'failed', ExecMainStatus: '3' });
  passed('exit code 1 leads to a restart; 0, 2 and 3 do not');
}

function property(machine: Machine, name: string): Promise<string> {
  return machine.shell(`systemctl show --value --property ${name} kommander`);
}

function reaches(machine: Machine, properties: Readonly<Record<string, string>>): Promise<void> {
  return untilPasses(async () => {
    for (const [name, value] of Object.entries(properties))
      assert.equal(await property(machine, name), value);
  });
}

function logs(machine: Machine, line: RegExp): Promise<void> {
  return untilPasses(async () =>
    assert.match(await machine.shell('journalctl -u kommander -o cat'), line),
  );
}

function ready({ url }: Machine): Promise<void> {
  return untilPasses(async () =>
    assert.match(await (await fetch(`${url}/readyz`)).text(), /"ready":true/),
  );
}

interface Site {
  readonly image: Image;
  readonly network: Network;
  /** Besides those that every machine needs. */
  readonly mounts: readonly Mount[];
}

async function boot({ image, network, mounts }: Site, name: string): Promise<Machine> {
  const host = `${name}.example.com`;
  const plug = await network.plug(host);
  const container = startContainer({
    name,
    root: machineRoot(name),
    command: ['/usr/lib/systemd/systemd', '--unit=multi-user.target'],
    environment: {
      NODE: name,
      PATH: '/usr/local/bin:/usr/bin:/usr/sbin',
      container: 'runc',
      SYSTEMD_UNIT_PATH: '/etc/systemd/system',
      SYSTEMD_GENERATOR_PATH: '/none',
    },
    directory: '/recipe',
    user: '0:0',
    network: plug.network,
    capabilities:
      'CHOWN DAC_OVERRIDE FOWNER KILL MKNOD SETGID SETPCAP SETUID SYS_ADMIN SYS_CHROOT SYS_PTRACE'.split(
        ' ',
      ),
    mounts: [
      ...plug.mounts,
      ...mounts,
      bind('/usr', '/usr'),
      bind(`${image.root}/usr/local`, '/usr/local'),
      bind('.', '/recipe'),
      ...['/run', '/tmp', '/var/tmp'].map((target) => fileSystem('tmpfs', target)),
      // Only the container's own groups.
      fileSystem('cgroup', '/sys/fs/cgroup', 'rw'),
    ],
  });
  await untilPasses(() => container.exec('systemctl', 'is-active', 'systemd-journald'));
  await container.exec('journalctl', '--flush');
  const url = `https://${host}:7101`;
  return {
    host,
    url,
    address: plug.address,
    shell: (script) => container.exec('sh', '-ec', script),
  };
}

function machineRoot(name: string): string {
  const root = systemRoot(name);
  const units = folder(`${root}/etc/systemd/system`);
  folder(`${root}/var/log/journal`);
  writeFileSync(`${root}/etc/machine-id`, `${name.repeat(32)}\n`);
  writeFileSync(`${root}/etc/passwd`, 'root:x:0:0::/root:/bin/sh\n');
  writeFileSync(`${root}/etc/systemd/journald.conf`, '[Journal]\nReadKMsg=no\nAudit=\n');
  for (const target of ['sysinit', 'basic', 'multi-user'])
    writeFileSync(`${units}/${target}.target`, '[Unit]\nWants=systemd-journald.service\n');
  for (const unit of ['systemd-journald.service', 'systemd-journald.socket'])
    copyFileSync(`/usr/lib/systemd/system/${unit}`, `${units}/${unit}`);
  return root;
}
