// Stands in for scheduler, kubelet, cluster DNS and kube-proxy: runs the pods that the controllers
// ask for, reports their readiness, and follows the endpoints of the services, late as in a real
// cluster. It works until the process ends. What would make a kubelet kill a container fails the
// test.

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Container, startContainer } from './container.ts';
import { ask } from './control-plane.ts';
import type { Image } from './image.ts';
import { bridgeAddress, forward, type Network, type Target } from './network.ts';
import { containerOf, namespacePath, type Pod, type Probe, passes, updateVolumes } from './pod.ts';

const pollMs = 500;
const dnsLagMs = 10_000;
const proxyLagMs = 2_000;
export const domain = 'kommander.svc.cluster.local';

export interface Kubelet {
  readonly image: Image;
  readonly network: Network;
  /** By the name of the pod. */
  readonly running: Map<string, Container & { readonly address: string }>;
  readonly ready: Set<string>;
  /** The lowest size of `ready` since a test has set this. */
  readyCountMin: number;
}

interface EndpointSlice {
  readonly metadata: { labels: Record<string, string> };
  readonly ports: readonly [{ port: number }] | null;
  readonly endpoints:
    | readonly { addresses: [string]; hostname?: string; conditions: { ready: boolean } }[]
    | null;
}

export async function startKubelet(image: Image, network: Network): Promise<Kubelet> {
  const kubelet: Kubelet = {
    image,
    network,
    running: new Map(),
    ready: new Set(),
    readyCountMin: 0,
  };
  await ask('POST /api/v1/nodes', { metadata: { name: 'machine' } });
  void followPods(kubelet);
  void followEndpoints(network);
  return kubelet;
}

async function followPods(kubelet: Kubelet): Promise<never> {
  const deletions = new Map<string, AbortController>();
  for (; ; await sleep(pollMs)) {
    for (const pod of (await ask<{ items: Pod[] }>(`GET ${namespacePath}/pods`)).items) {
      const { uid, deletionTimestamp } = pod.metadata;
      const deletion = deletions.get(uid) ?? new AbortController();
      if (!deletions.has(uid)) void runPod(kubelet, pod, deletion.signal);
      deletions.set(uid, deletion);
      if (deletionTimestamp !== undefined) deletion.abort();
    }
  }
}

async function runPod(kubelet: Kubelet, pod: Pod, deletion: AbortSignal): Promise<void> {
  const { name } = pod.metadata;
  const path = `${namespacePath}/pods/${name}`;
  await ask(`POST ${path}/binding`, { metadata: { name }, target: { name: 'machine' } });
  await updateVolumes(pod);
  const plug = await kubelet.network.plug(`${name}.${pod.spec.subdomain}.${domain} ${name}`);
  const { address } = plug;
  const container = startContainer(await containerOf(pod, kubelet.image, plug));
  kubelet.running.set(name, { ...container, address });
  async function report(isReady: boolean): Promise<void> {
    kubelet.ready[isReady ? 'add' : 'delete'](name);
    kubelet.readyCountMin = Math.min(kubelet.readyCountMin, kubelet.ready.size);
    const conditions = [{ type: 'Ready', status: isReady ? 'True' : 'False' }];
    await ask(`PATCH ${path}/status`, { status: { phase: 'Running', podIP: address, conditions } });
  }
  await report(false);
  void probePod({ pod, address, deletion }, report);
  for (; !deletion.aborted; await sleep(2 * pollMs)) await updateVolumes(pod);

  await report(false);
  const { seconds } = pod.spec.containers[0].lifecycle.preStop.sleep;
  await sleep(seconds * 1_000);
  const exitCode = await container.stop(pod.spec.terminationGracePeriodSeconds - seconds);
  assert.equal(exitCode, 0, container.output());
  kubelet.running.delete(name);
  await plug.remove();
  await ask(`DELETE ${path}?gracePeriodSeconds=0`);
}

interface Probed {
  readonly pod: Pod;
  readonly address: string;
  readonly deletion: AbortSignal;
}

async function probePod(
  probed: Probed,
  report: (isReady: boolean) => Promise<void>,
): Promise<void> {
  const [{ startupProbe, livenessProbe, readinessProbe }] = probed.pod.spec.containers;
  assert.notEqual((await verdicts(probed, startupProbe).next()).value, false, 'the pod starts');
  void (async () => {
    for await (const isLive of verdicts(probed, livenessProbe)) assert.ok(isLive, 'the pod lives');
  })();
  for await (const isReady of verdicts(probed, readinessProbe)) await report(isReady);
}

/** Yields each success, and failures from the threshold on, until the pod is deleted. */
async function* verdicts(
  { pod, address, deletion }: Probed,
  probe: Probe,
): AsyncGenerator<boolean> {
  for (let failureCount = 0; ; await sleep(probe.periodSeconds * 1_000)) {
    failureCount = (await passes(pod, probe, address)) ? 0 : failureCount + 1;
    if (deletion.aborted) return;
    if (failureCount === 0 || failureCount >= probe.failureThreshold) yield failureCount === 0;
  }
}

async function followEndpoints(network: Network): Promise<never> {
  let targets: readonly Target[] = [];
  // All services have one address here, and each has the port of its containers.
  for (const port of [7101, 3000])
    forward({ host: bridgeAddress, port }, () => targets.filter((each) => each.port === port));
  for (; ; await sleep(pollMs)) {
    const { items } = await ask<{ items: EndpointSlice[] }>(
      'GET /apis/discovery.k8s.io/v1/namespaces/kommander/endpointslices',
    );
    const records = new Map<string, string>();
    const next: Target[] = [];
    for (const { metadata, ports, endpoints } of items) {
      const service = `${metadata.labels['kubernetes.io/service-name']}.${domain}`;
      const isHeadless = 'service.kubernetes.io/headless' in metadata.labels;
      if (!isHeadless) records.set(service, bridgeAddress);
      for (const { addresses, hostname, conditions } of endpoints ?? []) {
        if (!conditions.ready) continue;
        if (isHeadless) records.set(`${hostname}.${service}`, addresses[0]);
        else for (const { port } of ports ?? []) next.push({ host: addresses[0], port });
      }
    }
    setTimeout(() => network.publish(records), dnsLagMs);
    setTimeout(() => {
      targets = next;
    }, proxyLagMs);
  }
}
