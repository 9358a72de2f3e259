/**
 * Runs the part of Kubernetes that checks a chart: Helm renders the objects, the API server validates them and fills in
 * defaults, and etcd stores them. The programs are taken from the PATH, or are installed once from conda-forge.
 */
import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process';
import { generateKeyPairSync } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, mkdirSync, mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { request } from 'node:https';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { text } from 'node:stream/consumers';
import { expect } from 'vitest';
import { freePort } from '../../e2e/broker.js';
import { eventually } from '../../e2e/deadline.js';

const PROGRAMS = ['helm', 'kube-apiserver', 'etcd'];
const PACKAGES = ['kubernetes-helm', 'kubernetes-server', 'etcd'];
const FOLDER = join(tmpdir(), 'shoalmq-kubernetes');
const TOKEN = 'of-a-test';

/** Returns the path of each program, or the reason why they are not available. */
export function findKubernetes(): ReadonlyMap<string, string> | string {
  const folders = [...(process.env.PATH ?? '').split(delimiter), join(FOLDER, 'bin')];
  const find = () =>
    new Map(
      PROGRAMS.flatMap(name => {
        const folder = folders.find(one => existsSync(join(one, name)));
        return folder === undefined ? [] : [[name, join(folder, name)] as const];
      }),
    );
  if (find().size < PROGRAMS.length) {
    const why = install();
    if (why !== undefined) return `${PROGRAMS.join(', ')} are not all here, and ${why}`;
  }
  return find();
}

function install(): string | undefined {
  mkdirSync(tmpdir(), { recursive: true });
  // Another run may install them at the same time. The first installation to finish is kept.
  const made = mkdtempSync(`${FOLDER}-`);
  const args = ['create', '--yes', '--quiet', '--prefix', made, '--channel', 'conda-forge', ...PACKAGES];
  const { status, error, stderr } = spawnSync('micromamba', args, { encoding: 'utf8' });
  try {
    if (error !== undefined) return 'there is no micromamba to install them';
    if (status !== 0) return `micromamba cannot install them: ${stderr.trim().split('\n').at(-1)}`;
    if (!existsSync(FOLDER)) renameSync(made, FOLDER);
    return undefined;
  } finally {
    rmSync(made, { recursive: true, force: true });
  }
}

/** An API server without any nodes. */
export class KubernetesApi {
  private readonly programs: ReadonlyMap<string, string>;
  private folder = '';
  private readonly children: ChildProcess[] = [];
  private port = 0;

  constructor(programs: ReadonlyMap<string, string>) {
    this.programs = programs;
  }

  async start(): Promise<void> {
    const folder = mkdtempSync(join(tmpdir(), 'shoalmq-api-'));
    this.folder = folder;
    const [etcdPort, peerPort] = [await freePort(), await freePort()];
    this.port = await freePort();
    const etcd = `http://127.0.0.1:${etcdPort}`;
    const key = join(folder, 'key.pem');
    const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
    writeFileSync(key, privateKey.export({ type: 'pkcs1', format: 'pem' }));
    writeFileSync(join(folder, 'tokens'), `${TOKEN},tester,1,system:masters\n`);
    this.run('etcd', {
      'data-dir': join(folder, 'etcd'),
      'listen-client-urls': etcd,
      'advertise-client-urls': etcd,
      'listen-peer-urls': `http://127.0.0.1:${peerPort}`,
    });
    this.run('kube-apiserver', {
      'etcd-servers': etcd,
      'bind-address': '127.0.0.1',
      'advertise-address': '127.0.0.1',
      'secure-port': this.port,
      'cert-dir': join(folder, 'certificates'),
      'token-auth-file': join(folder, 'tokens'),
      'authorization-mode': 'AlwaysAllow',
      'service-account-issuer': 'https://localhost',
      'service-account-key-file': key,
      'service-account-signing-key-file': key,
      'service-cluster-ip-range': '10.0.0.0/24',
    });
    await eventually(async () => expect((await this.ask('/readyz')).status).toBe(200));
  }

  private run(program: string, flags: Readonly<Record<string, string | number>>): void {
    const args = Object.entries(flags).map(([name, value]) => `--${name}=${value}`);
    this.children.push(spawn(this.programs.get(program)!, args, { stdio: 'ignore' }));
  }

  /** Gets a path of the API, or posts `object` to it. */
  ask(path: string, object?: object): Promise<{ status: number | undefined; body: string }> {
    return new Promise((done, fail) => {
      const headers = { authorization: `Bearer ${TOKEN}`, 'content-type': 'application/json' };
      const method = object === undefined ? 'GET' : 'POST';
      const options = { port: this.port, method, path, headers, rejectUnauthorized: false, agent: false };
      const asked = request(options, answer =>
        text(answer).then(body => done({ status: answer.statusCode, body }), fail),
      );
      asked.once('error', fail).end(JSON.stringify(object));
    });
  }

  /** Runs Helm and returns its output. Throws if it fails. */
  helm(...args: string[]): string {
    const env = {
      ...process.env,
      HOME: this.folder,
      HELM_KUBEAPISERVER: `https://127.0.0.1:${this.port}`,
      HELM_KUBETOKEN: TOKEN,
      HELM_KUBEINSECURE_SKIP_TLS_VERIFY: 'true',
    };
    return execFileSync(this.programs.get('helm')!, args, { env, encoding: 'utf8', stdio: 'pipe' });
  }

  async stop(): Promise<void> {
    for (const child of this.children.reverse()) {
      child.kill('SIGKILL');
      if (child.exitCode === null && child.signalCode === null) await once(child, 'exit');
    }
    rmSync(this.folder, { recursive: true, force: true });
  }
}
