// What the description of a pod means for its container: variables, volumes, user, limits and
// probes.

import assert from 'node:assert/strict';
import { chmodSync, chownSync, existsSync, renameSync, symlinkSync, writeFileSync } from 'node:fs';
import { get as getHttp } from 'node:http';
import { get as getHttps } from 'node:https';
import { must } from '../../src/base/assert.ts';
import { bind, type ContainerOptions, type Environment, fileSystem } from './container.ts';
import { ask } from './control-plane.ts';
import type { Image } from './image.ts';
import type { Plug } from './network.ts';
import { folder } from './programs.ts';

export const namespacePath = '/api/v1/namespaces/kommander';

export interface Pod {
  readonly metadata: { name: string; uid: string; deletionTimestamp?: string };
  readonly spec: {
    readonly subdomain: string;
    readonly terminationGracePeriodSeconds: number;
    readonly securityContext: { runAsUser: number; runAsGroup: number; fsGroup: number };
    readonly volumes: readonly Volume[];
    readonly containers: readonly [PodContainer];
  };
}

interface PodContainer extends Record<`${'startup' | 'liveness' | 'readiness'}Probe`, Probe> {
  readonly command?: readonly string[];
  readonly args?: readonly string[];
  readonly envFrom?: readonly { secretRef: { name: string } }[];
  readonly env: readonly {
    name: string;
    value?: string;
    valueFrom?: { fieldRef: { fieldPath: string } };
  }[];
  readonly ports: readonly { name: string; containerPort: number }[];
  readonly volumeMounts: readonly { name: string; mountPath: string; readOnly?: boolean }[];
  readonly lifecycle: { preStop: { sleep: { seconds: number } } };
  readonly resources: { limits: { memory: string } };
  readonly securityContext: { readOnlyRootFilesystem: boolean };
}

export interface Probe {
  readonly httpGet: { path: string; port: string; scheme: string };
  readonly periodSeconds: number;
  readonly timeoutSeconds: number;
  readonly failureThreshold: number;
}

interface Volume {
  readonly name: string;
  readonly persistentVolumeClaim?: { claimName: string };
  readonly secret?: { secretName: string; defaultMode: number };
  readonly configMap?: { name: string; defaultMode: number };
}

export function podEnvironment({ containers }: Pod['spec'], podName: string): Environment {
  const variables: Record<string, string> = {};
  for (const { name, value = podName, valueFrom } of containers[0].env) {
    if (valueFrom !== undefined) assert.equal(valueFrom.fieldRef.fieldPath, 'metadata.name');
    variables[name] = value.replaceAll(
      /\$\((\w+)\)/g,
      (all, other: string) => variables[other] ?? all,
    );
  }
  return variables;
}

async function secretVariables({ spec }: Pod): Promise<Environment> {
  const variables: Record<string, string> = {};
  for (const { secretRef } of spec.containers[0].envFrom ?? []) {
    const path = `${namespacePath}/secrets/${secretRef.name}`;
    const { data } = await ask<{ data: Environment }>(`GET ${path}`);
    for (const [name, value] of Object.entries(data)) variables[name] = atob(value);
  }
  return variables;
}

export async function containerOf(pod: Pod, image: Image, plug: Plug): Promise<ContainerOptions> {
  const { metadata, spec } = pod;
  const [{ command, args, resources, securityContext, volumeMounts }] = spec.containers;
  assert.match(resources.limits.memory, /^\d+Gi$/);
  return {
    ...image,
    name: metadata.name,
    network: plug.network,
    command:
      (command ?? args) ? [...(command ?? image.entrypoint), ...(args ?? [])] : image.command,
    environment: {
      ...image.environment,
      ...(await secretVariables(pod)),
      ...podEnvironment(spec, metadata.name),
    },
    user: `${spec.securityContext.runAsUser}:${spec.securityContext.runAsGroup}`,
    isReadOnly: securityContext.readOnlyRootFilesystem,
    memoryBytesMax: Number.parseInt(resources.limits.memory, 10) * 2 ** 30,
    mounts: [
      ...plug.mounts,
      fileSystem('cgroup', '/sys/fs/cgroup', 'ro'),
      ...volumeMounts.map(({ name, mountPath, readOnly }) =>
        bind(volumeFolder(pod, name), mountPath, readOnly ? 'ro' : 'rw'),
      ),
    ],
  };
}

function volumeFolder({ metadata, spec }: Pod, name: string): string {
  const claim = spec.volumes.find((volume) => volume.name === name)?.persistentVolumeClaim;
  const directory = folder(`volumes/${claim?.claimName ?? `${metadata.uid}-${name}`}`);
  chownSync(directory, 0, spec.securityContext.fsGroup);
  chmodSync(directory, 0o2775);
  return directory;
}

/**
 * Writes secrets and config maps as a kubelet does: each version into a folder, to which the link
 * `..data` is turned.
 */
export async function updateVolumes(pod: Pod): Promise<void> {
  for (const { name, secret, configMap } of pod.spec.volumes) {
    const mode = (secret ?? configMap)?.defaultMode;
    if (mode === undefined) continue;
    const source = secret ? `secrets/${secret.secretName}` : `configmaps/${configMap?.name}`;
    const { metadata, data } = await ask<{
      metadata: { resourceVersion: string };
      data: Environment;
    }>(`GET ${namespacePath}/${source}`);
    const [directory, version] = [volumeFolder(pod, name), `..${metadata.resourceVersion}`];
    if (existsSync(`${directory}/${version}`)) continue;
    const files = folder(`${directory}/${version}`);
    for (const [file, text] of Object.entries(data)) {
      writeFileSync(`${files}/${file}`, text, { mode, encoding: secret ? 'base64' : 'utf8' });
      if (!existsSync(`${directory}/${file}`))
        symlinkSync(`..data/${file}`, `${directory}/${file}`);
    }
    symlinkSync(version, `${directory}/..next`);
    renameSync(`${directory}/..next`, `${directory}/..data`);
  }
}

/** One attempt. A kubelet does not verify certificates either. */
export function passes(
  pod: Pod,
  { httpGet, timeoutSeconds }: Probe,
  host: string,
): Promise<boolean> {
  const named = pod.spec.containers[0].ports.find(({ name }) => name === httpGet.port);
  const target = { host, port: must(named, 'the port exists').containerPort, path: httpGet.path };
  const signal = AbortSignal.timeout(timeoutSeconds * 1_000);
  const get = httpGet.scheme === 'HTTPS' ? getHttps : getHttp;
  const options = { ...target, signal, agent: false, rejectUnauthorized: false };
  return new Promise((resolve) => {
    get(options, (response) => resolve(response.resume().statusCode === 200)).on('error', () =>
      resolve(false),
    );
  });
}
