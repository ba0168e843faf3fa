// A real API server of Kubernetes with its controllers, on the loopback interface of the test's own
// network.

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setDefaultCACertificates } from 'node:tls';
import { writeCertificates } from '../../src/cli/certificates/certificates.ts';
import { untilPasses } from '../support/until.ts';
import { bridgeAddress } from './network.ts';
import { startServer } from './programs.ts';

const server = 'https://127.0.0.1:6443';
const token = crypto.randomUUID();

/** From now on `kubectl` uses this server. */
export async function startControlPlane(): Promise<void> {
  await writeCertificates({ directory: 'control', nodes: ['api'], hosts: ['127.0.0.1'] });
  setDefaultCACertificates([readFileSync('control/ca.pem')]);
  writeFileSync('control/tokens', `${token},test,test,system:masters\n`);
  process.env.KUBECONFIG = path.resolve('control/config');
  const configuration = {
    clusters: [{ name: 'test', cluster: { server, 'certificate-authority': 'ca.pem' } }],
    users: [{ name: 'test', user: { token } }],
    contexts: [{ name: 'test', context: { cluster: 'test', user: 'test' } }],
    'current-context': 'test',
  };
  writeFileSync('control/config', JSON.stringify(configuration));
  startServer('etcd', ['--data-dir=control/etcd']);
  startServer('kube-apiserver', [
    '--etcd-servers=http://127.0.0.1:2379',
    '--bind-address=127.0.0.1',
    `--advertise-address=${bridgeAddress}`,
    '--tls-cert-file=control/api.pem',
    '--tls-private-key-file=control/api.key',
    '--token-auth-file=control/tokens',
    `--service-account-issuer=${server}`,
    '--service-account-key-file=control/api.pem',
    '--service-account-signing-key-file=control/api.key',
  ]);
  await untilPasses(() => ask('GET /api/v1/namespaces/default'));
  startServer('kube-controller-manager', [
    '--kubeconfig=control/config',
    '--leader-elect=false',
    '--secure-port=0',
    '--controllers=statefulset,disruption,endpointslice,serviceaccount,pvc-protection',
  ]);
}

/** @param request `METHOD PATH`. @throws the answer, unless it is a success */
export async function ask<Answer>(request: string, body?: object): Promise<Answer> {
  const [method = '', target] = request.split(' ');
  const type = method === 'PATCH' ? 'application/merge-patch+json' : 'application/json';
  const response = await fetch(`${server}${target}`, {
    method,
    headers: { authorization: `Bearer ${token}`, 'content-type': type },
    ...(body && { body: JSON.stringify(body) }),
  });
  const text = await response.text();
  assert.ok(response.ok, `${request}: ${text}`);
  return JSON.parse(text) as Answer;
}
