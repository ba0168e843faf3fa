// deploy/kubernetes, by the commands of its guide. Real controllers decide which pod starts or
// stops, and when.

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { setDefaultCACertificates } from 'node:tls';
import { must } from '../../src/base/assert.ts';
import { createClient } from '../../src/client/with-recipes.ts';
import { s3Bucket, s3Keys, s3Region, startS3 } from '../support/s3-servers.ts';
import { untilPasses } from '../support/until.ts';
import { checkBlog } from './blog.ts';
import { ask, startControlPlane } from './control-plane.ts';
import type { Image } from './image.ts';
import { domain, type Kubelet, startKubelet } from './kubelet.ts';
import { keyStore, underLoad } from './load.ts';
import { bridgeAddress, forward, openNetwork } from './network.ts';
import { namespacePath } from './pod.ts';
import { copyRecipe, guideCommands, passed, shell } from './programs.ts';

const url = 'https://kommander.kommander.svc:7101';

export async function check(image: Image): Promise<void> {
  const kubelet = await startCluster(image);
  await install();
  await inPod(kubelet, ...image.healthCheck);
  await untilPasses(() => inPod(kubelet, 'kommander', 'explain'));
  await inPod(kubelet, 'kommander', 'put', 'greeting', 'hello');
  await untilPasses(async () => assert.equal((await fetch(`${url}/v1/status`)).status, 401));
  passed('the manifests are admitted as restricted; three pods form a cluster that needs a token');

  const client = newClient();
  const loaded = (work: (given: Kubelet) => Promise<void>): Promise<string> =>
    underLoad(keyStore(client), () => work(kubelet));
  passed(`rolling update to new addresses: ${await loaded(update)}`);
  passed(`the budget allows one eviction, not two: ${await loaded(drain)}`);
  passed(`a fourth node joins and leaves: ${await loaded(scale)}`);
  passed(`a pod without its volume is readmitted: ${await loaded(loseVolume)}`);

  await follow('Change credentials');
  await untilPasses(() => newClient().status());
  passed('a new token in the secret works without a restart');

  await shell('kubectl -n kommander delete pod --all --wait=false');
  await readyCount(kubelet, 0);
  await readyCount(kubelet, 3);
  assert.equal((await client.get('greeting'))?.text(), 'hello');
  passed('the cluster returns after all pods were deleted at once');
}

export async function checkWithBlog(image: Image): Promise<void> {
  const kubelet = await startCluster(image);
  const backup = `s3://${s3Bucket}/blog`;
  const access = await startBucket();
  Object.assign(process.env, access);
  const lines = Object.entries({ KOMMANDER_BACKUP_TO: backup, ...access });
  writeFileSync('backup/.env', lines.map((pair) => `${pair.join('=')}\n`).join(''));
  process.env.KIND = 'program';
  await follow('Choose what the pods run');
  await install();
  await untilPasses(() => inPod(kubelet, 'kommander', 'status'));
  await checkBlog({
    kind: 'program',
    urls: [url],
    webUrls: ['http://web.kommander.svc:3000'],
    token: newestToken(),
    flags: '--ca certs/ca.pem',
    backup,
    restart: () => update(kubelet),
    change: (kind) =>
      shell(`sed -i '/^components/s/program/${kind}/' kustomization.yaml; kubectl apply -k .
        kubectl -n kommander rollout status statefulset kommander`),
  });
}

async function startCluster(image: Image): Promise<Kubelet> {
  copyRecipe('kubernetes');
  const network = await openNetwork(
    `search ${domain} svc.cluster.local cluster.local\noptions ndots:5`,
  );
  await startControlPlane();
  return await startKubelet(image, network);
}

async function install(): Promise<void> {
  assert.doesNotMatch(await follow('Install the manifests'), /Warning/);
  setDefaultCACertificates(['control/ca.pem', 'certs/ca.pem'].map((file) => readFileSync(file)));
}

/** @returns the variables with which pods reach it */
async function startBucket(): Promise<Record<string, string>> {
  const { hostname, port } = new URL((await startS3('minio')).endpoint);
  forward({ host: bridgeAddress, port: 9000 }, () => [{ host: hostname, port: Number(port) }]);
  return {
    AWS_ENDPOINT_URL: `http://${bridgeAddress}:9000`,
    AWS_REGION: s3Region,
    AWS_ACCESS_KEY_ID: s3Keys.accessKeyId,
    AWS_SECRET_ACCESS_KEY: s3Keys.secretAccessKey,
  };
}

async function update(kubelet: Kubelet): Promise<void> {
  const addresses = (): string[] => [...kubelet.running.values()].map(({ address }) => address);
  const before = addresses();
  kubelet.readyCountMin = 3;
  await follow('Update the pods');
  assert.equal(new Set([...before, ...addresses()]).size, 6);
  assert.equal(kubelet.readyCountMin, 2, 'one pod at a time is not ready');
}

async function drain(kubelet: Kubelet): Promise<void> {
  const evict = (name: string): Promise<unknown> =>
    ask(`POST ${namespacePath}/pods/${name}/eviction`, {
      apiVersion: 'policy/v1',
      kind: 'Eviction',
      metadata: { name },
    });
  await untilPasses(() => evict('kommander-1'));
  await assert.rejects(evict('kommander-2'), /disruption budget/);
  await readyCount(kubelet, 2);
  await readyCount(kubelet, 3);
}

async function scale(kubelet: Kubelet): Promise<void> {
  await follow('Add a pod');
  assert.equal(kubelet.ready.size, 4);
  await inPod(kubelet, 'kommander', 'members', 'remove', 'kommander-3');
  await follow('Remove a pod');
  assert.equal(kubelet.running.size, 3);
}

async function loseVolume(kubelet: Kubelet): Promise<void> {
  await shell(`kubectl -n kommander scale statefulset kommander --replicas 2
    kubectl -n kommander delete pvc data-kommander-2
    rm -r volumes/data-kommander-2
    kubectl -n kommander scale statefulset kommander --replicas 3`);
  await untilPasses(() =>
    assert.match(kubelet.running.get('kommander-2')?.output() ?? '', /node-refused/),
  );
  assert.equal(kubelet.ready.size, 2);
  await inPod(kubelet, 'kommander', 'members', 'readmit', 'kommander-2');
  await readyCount(kubelet, 3);
}

function follow(heading: string): Promise<string> {
  return shell(`exec 2>&1\n${guideCommands(heading)}`);
}

function newestToken(): string {
  const token = readFileSync('credentials/tokens', 'utf8').trim().split('\n').at(-1);
  return must(token, 'the guide makes one');
}

function newClient(): ReturnType<typeof createClient> {
  return createClient({ urls: [url], token: newestToken() });
}

function inPod({ running }: Kubelet, ...command: readonly string[]): Promise<string> {
  return must(running.get('kommander-0'), 'the first pod runs').exec(...command);
}

function readyCount({ ready }: Kubelet, count: number): Promise<void> {
  return untilPasses(() => assert.equal(ready.size, count));
}
