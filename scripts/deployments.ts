// `npm run test:deploy [-- RECIPE…]`: builds the images from the packed package, and runs the
// recipes of deploy/, each in network, mount and process namespaces of its own: with the key-value
// server, and as RECIPE-blog with examples/blog.
// The blog has a local folder for the shared file system, and MinIO for the S3 bucket.
//
// - Image: each `RUN` but that of `apt-get`, and the resulting files, user, command and health
//   check are real. The other instructions are simulated on the host's Debian.
// - Compose: `docker compose config`, the read-only root, limits and signals are real. Volumes,
//   names and published ports are simulated.
// - Kubernetes: `kubectl`, the API server and its controllers, the user, the read-only root and the
//   memory limit are real. The kubelet, DNS and the service are simulated. Network policy, spreading
//   and seccomp are only validated.
// - systemd: it really runs as process 1, with journal and sandbox. The installation is simulated.
//
// docs/internals/testing.md#deployment-tests lists what is not run.
//
// It needs Linux, root, and Debian's runc, iproute2, dnsmasq-base, openssl, tini, curl, systemd and
// etcd-server, with docker-compose, kubernetes-client, kubernetes-server and minio-server from
// conda-forge. A recipe whose programs are missing is skipped.

import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { removeContainers } from '../test/deploy/container.ts';
import { baseDockerfile, buildImage, type Image } from '../test/deploy/image.ts';
import { folder, passed, projectRoot, run, shell } from '../test/deploy/programs.ts';
import { buildProject } from '../test/deploy/project.ts';

const programsOfAll = ['runc', 'unshare', 'ip', 'dnsmasq', 'openssl', 'tini'];
const controlPlane = ['kubectl', 'kube-apiserver', 'kube-controller-manager', 'etcd'];
const programsOf: Readonly<Record<string, readonly string[]>> = {
  compose: ['docker-compose'],
  'compose-blog': ['docker-compose'],
  kubernetes: controlPlane,
  'kubernetes-blog': [...controlPlane, 'minio'],
  systemd: ['systemd-analyze', 'curl'],
  'systemd-blog': ['systemd-analyze', 'curl'],
};

process.env.PATH += ':/usr/sbin';
const wanted = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(programsOf);
if (process.getuid?.() !== 0 || !wanted.every((name) => Object.hasOwn(programsOf, name))) {
  console.error(
    `usage, as root on Linux: npm run test:deploy -- [${Object.keys(programsOf).join('] [')}]`,
  );
  process.exit(2);
}
const recipes = wanted.filter(hasPrograms);
if (recipes.length === 0) process.exit(1);

const directory = mkdtempSync(path.join(tmpdir(), 'kommander-deploy-'));
await build();
let failedCount = 0;
for (const name of recipes) if (!(await passes(name))) failedCount += 1;
if (failedCount === 0) rmSync(directory, { recursive: true });
else console.log(`files and logs are kept in ${directory}`);
console.log(
  `${recipes.length - failedCount} passed, ${failedCount} failed, ${wanted.length - recipes.length} skipped`,
);
process.exitCode = failedCount === 0 ? 0 : 1;

function hasPrograms(name: string): boolean {
  const missing = [...programsOfAll, ...(programsOf[name] ?? [])].filter(
    (program) => spawnSync('sh', ['-c', `command -v ${program}`]).status !== 0,
  );
  if (missing.length > 0) console.log(`${name} is skipped: install ${missing.join(', ')}`);
  return missing.length === 0;
}

function enter(name: string): void {
  console.log(name);
  process.chdir(folder(path.join(directory, name)));
}

async function build(): Promise<void> {
  enter('image');
  await run('npm', 'pack', '--loglevel=error', projectRoot);
  await shell('tar -xf kommander-*.tgz');
  const image = await buildImage('package', baseDockerfile);
  await keep('image', image);
  if (!recipes.some((name) => name.endsWith('-blog'))) return;
  enter('project');
  await keep('project', await buildProject(path.join(directory, 'image'), image));
}

async function keep(name: string, image: Image): Promise<void> {
  writeFileSync(`../${name}.json`, JSON.stringify(image));
  const megabytes = async (filter: string): Promise<number> =>
    Math.round(Number(await shell(`tar -cC '${image.root}' . | ${filter} | wc -c`)) / 1e6);
  passed(`built: ${await megabytes('cat')} MB, ${await megabytes('gzip')} MB compressed`);
}

async function passes(name: string): Promise<boolean> {
  enter(name);
  const namespaces = ['--net', '--pid', '--mount-proc', '--kill-child'];
  const command = [process.execPath, path.join(projectRoot, 'test/deploy/main.ts'), name];
  // No variable or profile of the user may lead a command to another cluster.
  const env = { PATH: process.env.PATH, HOME: process.cwd() };
  const { status } = spawnSync('unshare', [...namespaces, ...command], { env, stdio: 'inherit' });
  await removeContainers();
  return status === 0;
}
