/** The Helm chart of docs/deploy: Kubernetes accepts it, and its pods, started here without containers, are one broker. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { parseAllDocuments } from 'yaml';
import { imageOf, quoted } from '../../support/long/release/image.js';
import { findKubernetes, KubernetesApi } from '../../support/long/release/kubernetes.js';
import { lacksShell, MACHINES, paste } from '../../support/long/release/shell.js';
import { blocks } from '../../support/markdown.js';
import { lacks } from '../../support/requirements.js';

const CHART = resolve('docs/deploy/helm');
/** The name is short because it becomes part of the name of a network interface. */
const RELEASE = 'mq';
const IMAGE = imageOf(readFileSync('docs/deploy/Dockerfile', 'utf8'));
const EXPECT = 'SHOALMQ_CLUSTER__BOOTSTRAPEXPECT';
const found = findKubernetes();
const missing = typeof found === 'string' ? found : undefined;
const noShell = await lacksShell();

/** The fields of Kubernetes objects that the tests read. */
interface KubernetesObject {
  readonly kind: string;
  readonly metadata: { readonly name: string };
  readonly data?: Readonly<Record<string, string>>;
  readonly stringData?: Readonly<Record<string, string>>;
  readonly spec: {
    readonly replicas: number;
    readonly template: { readonly spec: PodSpec };
  };
}

type Objects = readonly KubernetesObject[];

interface PodSpec {
  readonly containers: readonly [Container];
  readonly volumes: readonly Volume[];
}

interface Container {
  readonly args: readonly string[];
  readonly env: readonly Variable[];
  readonly lifecycle: { readonly preStop: { readonly exec: { readonly command: readonly string[] } } };
  readonly readinessProbe: { readonly httpGet: { readonly path: string; readonly port: string } };
  readonly ports: readonly { readonly name: string; readonly containerPort: number }[];
  readonly volumeMounts: readonly {
    readonly name: string;
    readonly mountPath: string;
    readonly subPath?: string;
  }[];
}

interface Variable {
  readonly name: string;
  readonly value?: string;
  readonly valueFrom?: { readonly secretKeyRef?: { readonly name: string; readonly key: string } };
}

interface Volume {
  readonly name: string;
  readonly secret?: { readonly secretName: string };
}

function parsed(manifest: string): Objects {
  return parseAllDocuments(manifest)
    .map(text => text.toJS())
    .filter(one => one !== null);
}

/** The files of a volume, by their names. */
function filesOf(volume: Volume | undefined, all: Objects): Readonly<Record<string, string>> {
  const source = all.find(one => one.kind === 'Secret' && one.metadata.name === volume?.secret?.secretName);
  return source?.stringData ?? source?.data ?? {};
}

/** Returns the value of a variable, unless it comes from a field of the pod. */
function variableValue({ value, valueFrom }: Variable, all: Objects): string | undefined {
  if (valueFrom?.secretKeyRef === undefined) return value;
  const { name, key } = valueFrom.secretKeyRef;
  return filesOf({ name, secret: { secretName: name } }, all)[key];
}

describe.skipIf(lacks(missing))('the Helm chart', () => {
  const api = new KubernetesApi(found as ReadonlyMap<string, string>);
  let folder = '';
  beforeAll(() => api.start());
  afterAll(() => api.stop());
  beforeEach(() => {
    folder = mkdtempSync(join(tmpdir(), 'shoalmq-chart-'));
  });
  afterEach(() => rmSync(folder, { recursive: true }));

  /** Returns the objects of the release as Helm last applied them. */
  const objects = () => parsed(api.helm('get', 'manifest', RELEASE));
  const named = (kind: string) => objects().filter(one => one.kind === kind);
  const clusterSecret = () => named('Secret').find(({ metadata }) => metadata.name === 'mq-cluster')!;

  it('is accepted by Kubernetes, with its values and with those for modules', () => {
    api.helm('lint', '--strict', CHART);
    api.helm('install', RELEASE, CHART);
    expect(named('StatefulSet').map(({ metadata }) => metadata.name)).toEqual(['mq-node']);
    const { stringData: made } = clusterSecret();
    expect(Object.keys(made!).sort()).toEqual(['ca.pem', 'cluster.key', 'node.key', 'node.pem']);
    const modules = ['upgrade', RELEASE, CHART, '--values', join(CHART, 'values-modules.yaml')];
    expect(() => api.helm(...modules)).toThrow('removes mq-node-0, mq-node-1, mq-node-2,');
    api.helm(...modules, '--set', 'drained={mq-node-0,mq-node-1,mq-node-2}');
    expect(named('StatefulSet').map(({ metadata }) => metadata.name)).toEqual(['mq-front', 'mq-store']);
    // An upgrade must keep the secret, or old and new pods would form two clusters.
    const { data: kept } = clusterSecret();
    const entries = Object.entries(kept!).map(([name, text]) => [
      name,
      Buffer.from(text, 'base64').toString(),
    ]);
    expect(Object.fromEntries(entries)).toEqual(made);
    api.helm('uninstall', RELEASE);
  });

  it('has manifests for backups that Kubernetes accepts', async () => {
    const manifests = ['cronjob', 'pod'].map(name => readFileSync(`docs/deploy/backup-${name}.yaml`, 'utf8'));
    // No controller runs that would create this account.
    await api.ask('/api/v1/namespaces/default/serviceaccounts', { metadata: { name: 'default' } });
    for (const object of manifests.flatMap(parsed)) {
      const group = object.kind === 'CronJob' ? 'apis/batch' : 'api';
      const path = `/${group}/v1/namespaces/default/${object.kind.toLowerCase()}s?dryRun=All&fieldValidation=Strict`;
      const { status, body } = await api.ask(path, object);
      expect(status, body).toBe(201);
    }
  });

  it('removes a pod with storage only after it was drained for good', () => {
    api.helm('install', 'shrinking', CHART, '--values', join(CHART, 'values-modules.yaml'));
    const upgrade = (set: string) => api.helm('upgrade', 'shrinking', CHART, '--reuse-values', '--set', set);
    upgrade('groups.front.replicas=1');
    expect(() => upgrade('groups.store.replicas=1,drained={shrinking-store-2}')).toThrow(
      /removes shrinking-store-1, which .*--for-good.*'drained={shrinking-store-2,shrinking-store-1}'/,
    );
    upgrade('groups.store.replicas=1,drained={shrinking-store-2,shrinking-store-1}');
    api.helm('uninstall', 'shrinking');
  });

  it('remembers the pods of a stopped group, so that it does not start without some of them', () => {
    api.helm('install', 'stopped', CHART);
    const upgrade = (set: string) => api.helm('upgrade', 'stopped', CHART, '--set', set);
    upgrade('groups.node.replicas=0');
    upgrade('groups.node.replicas=0,image.tag=next');
    expect(() => upgrade('groups.node.replicas=1')).toThrow('removes stopped-node-1, stopped-node-2,');
    expect(() => upgrade('groups.node=null')).toThrow(
      'removes stopped-node-0, stopped-node-1, stopped-node-2,',
    );
    upgrade('groups.node.replicas=3');
    upgrade('groups.node.replicas=1,drained={stopped-node-1,stopped-node-2}');
    upgrade('groups.node.replicas=0');
    upgrade('groups.node.replicas=1');
    api.helm('uninstall', 'stopped');
  });

  const render = (...set: string[]) =>
    api.helm('template', RELEASE, CHART, ...set.flatMap(entry => ['--set', entry]));
  const podOf = (...set: string[]) =>
    parsed(render(...set)).find(({ kind }) => kind === 'StatefulSet')!.spec.template.spec;

  it('renders the same each time with an existing secret', () => {
    expect(render('existingSecret=keys')).toBe(render('existingSecret=keys'));
    expect(podOf('existingSecret=keys').volumes).toContainEqual({
      name: 'cluster',
      secret: { secretName: 'keys' },
    });
  });

  it('gives pods the common settings and those of their group, and puts a token only into a Secret', () => {
    const cpus = (value: string) => ({ name: 'SHOALMQ_THREADS__CPUS', value });
    const fromSecret = { name: 'PASSWORD', valueFrom: { secretKeyRef: { name: 'sink', key: 'password' } } };
    const [common, own] = ['common', 'own'].map(key => ({ key, operator: 'Exists' }));
    const values = {
      imagePullSecrets: [{ name: 'registry' }],
      env: [fromSecret, cpus('2')],
      tolerations: [common],
      podAnnotations: { scrape: true, team: 'common' },
      groups: { node: { env: [cpus('3')], tolerations: [own], podAnnotations: { team: 'own' } } },
      config: { events: { webhook: { token: 'confidential' } } },
    };
    writeFileSync(join(folder, 'values.json'), JSON.stringify(values));
    api.helm('install', 'set', CHART, '--values', join(folder, 'values.json'));
    const all = parsed(api.helm('get', 'manifest', 'set'));
    expect(all.find(({ kind }) => kind === 'StatefulSet')!.spec.template).toMatchObject({
      metadata: { annotations: { scrape: 'true', team: 'own' } },
      spec: {
        imagePullSecrets: values.imagePullSecrets,
        tolerations: [common, own],
        containers: [
          {
            env: [
              { name: 'SHOALMQ_CONFIG' },
              { name: 'SHOALMQ_NODE__ZONE' },
              { name: EXPECT },
              fromSecret,
              cpus('3'),
            ],
          },
        ],
      },
    });
    expect(all.filter(one => JSON.stringify(one).includes('confidential'))).toMatchObject([
      { kind: 'Secret' },
    ]);
  });

  it('has a ServiceMonitor that finds each pod once, in the job of the alert rules', () => {
    const all = parsed(render('serviceMonitor.enabled=true', 'serviceMonitor.labels.release=prometheus'));
    const { metadata, spec } = all.find(({ kind }) => kind === 'ServiceMonitor')!;
    expect(metadata.labels.release).toBe('prometheus');
    const wanted = Object.entries(spec.selector.matchLabels);
    const ports = expect.arrayContaining([{ name: spec.endpoints[0].port, port: 9464, targetPort: 'http' }]);
    expect(
      all.filter(one => wanted.every(([name, value]) => one.metadata.labels[name] === value)),
    ).toMatchObject([
      { kind: 'Service', metadata: { labels: { [spec.jobLabel]: 'shoalmq' } }, spec: { ports } },
    ]);
  });

  it('plans threads for the CPU request, unless there is a limit or a setting', () => {
    const cpus = (...set: string[]) =>
      podOf(...set).containers[0].env.find(({ name }) => name === 'SHOALMQ_THREADS__CPUS');
    expect(cpus()).toMatchObject({ valueFrom: { resourceFieldRef: { resource: 'requests.cpu' } } });
    expect(cpus('groups.node.resources=null')).toMatchObject({ value: '1' });
    expect([cpus('groups.node.resources.limits.cpu=4'), cpus('config.threads.cpus=4')]).toEqual([
      undefined,
      undefined,
    ]);
  });

  it("takes the zone from the pod's label, unless there is a setting", () => {
    const zone = (...set: string[]) =>
      podOf(...set).containers[0].env.find(({ name }) => name === 'SHOALMQ_NODE__ZONE');
    expect(zone().valueFrom.fieldRef.fieldPath).toBe("metadata.labels['topology.kubernetes.io/zone']");
    expect(zone('groups.node.config.node.zone=north')).toBeUndefined();
  });

  it('lets only a majority of the pods with storage found a cluster, and restarts no pod to scale', () => {
    const expected = (...set: string[]) => {
      const all = parsed(render(...set));
      const variable = podOf(...set).containers[0].env.find(({ name }) => name === EXPECT);
      return variable && variableValue(variable, all);
    };
    expect([0, 1, 3, 4, 5].map(count => expected(`groups.node.replicas=${count}`))).toEqual([...'11233']);
    expect(expected('groups.front.replicas=9')).toBe('2');
    expect(expected('groups.west.replicas=2', 'groups.west.storage.size=1Gi')).toBe('3');
    expect(expected('config.cluster.bootstrapExpect=3')).toBeUndefined();
    expect(['0.9.0', '0.10.0', '0.11.0'].map(tag => expected(`image.tag=${tag}`))).toEqual([
      undefined,
      undefined,
      '2',
    ]);
    const templateOf = (count: number) =>
      parsed(render(`groups.node.replicas=${count}`)).find(({ kind }) => kind === 'StatefulSet')!.spec
        .template;
    expect(templateOf(5)).toEqual(templateOf(3));
  });

  it('keeps Kubernetes from changing the owner of all files at each start', () => {
    expect(podOf()).toMatchObject({ securityContext: { fsGroupChangePolicy: 'OnRootMismatch' } });
  });

  it('has pods that meet the restricted security standard', async () => {
    const labels = { 'pod-security.kubernetes.io/enforce': 'restricted' };
    await api.ask('/api/v1/namespaces', { metadata: { name: 'strict', labels } });
    await api.ask('/api/v1/namespaces/strict/serviceaccounts', { metadata: { name: 'default' } });
    const pod = podOf();
    const spec = { ...pod, volumes: [...pod.volumes, { name: 'data', emptyDir: {} }] };
    const create = (name: string, change: object) =>
      api.ask('/api/v1/namespaces/strict/pods', { metadata: { name }, spec: { ...spec, ...change } });
    expect((await create('lax', { securityContext: {} })).body).toContain('violates PodSecurity');
    expect(await create('ours', {})).toMatchObject({ status: 201 });
  });

  /** Writes a pod's volumes and environment into its own folder. Paths are rewritten, because all pods share one file system. */
  function mountVolumes(pod: string, { containers: [container], volumes }: PodSpec, all: Objects): void {
    const inPod = (text: string) =>
      text.replaceAll(/\/(?:etc|var\/lib)\/shoalmq/g, path => join(folder, pod, path));
    for (const { name, mountPath, subPath } of container.volumeMounts) {
      const place = inPod(mountPath);
      mkdirSync(subPath === undefined ? place : dirname(place), { recursive: true });
      for (const [file, text] of Object.entries(
        filesOf(
          volumes.find(volume => volume.name === name),
          all,
        ),
      ))
        if (subPath === undefined) writeFileSync(join(place, file), inPod(text));
        else if (subPath === file) writeFileSync(place, inPod(text));
    }
    // Variables that come from the pod's fields, such as the CPU request, are set to 1.
    const own = container.env.map(variable => [variable.name, variableValue(variable, all) ?? '1']);
    const variables = Object.entries({ ...IMAGE.environment, ...Object.fromEntries(own) });
    const lines = variables.map(([name, value]) => `export ${name}=${quoted(inPod(value))}\n`);
    writeFileSync(join(folder, pod, 'env'), lines.join(''));
  }

  it.skipIf(noShell).each([[[]], [['existingSecret=keys']]])(
    'has pods that are one broker for clients with a password, and are drained before they stop, with %j',
    async set => {
      // The secret is made as the manual describes.
      const [recipe, kubectl] = blocks('docs/install.md')[1]!.split('kubectl') as [string, string];
      execFileSync('sh', ['-ec', recipe], { cwd: folder, stdio: 'pipe' });
      const files = kubectl
        .match(/(?<=--from-file=)\S+/g)!
        .map(option => option.split('='))
        .map(([name, file = name]) => [name, readFileSync(join(folder, file), 'utf8')]);
      const keys = { kind: 'Secret', metadata: { name: 'keys' }, stringData: Object.fromEntries(files) };
      const all = parsed(render(...set)).concat(keys as KubernetesObject);
      const { metadata, spec } = all.find(({ kind }) => kind === 'StatefulSet')!;
      const pods = Array.from({ length: spec.replicas }, (_, at) => `${metadata.name}-${at}`);
      for (const pod of pods) mountVolumes(pod, spec.template.spec, all);
      const [{ args, lifecycle, readinessProbe, ports }] = spec.template.spec.containers;
      const [program] = IMAGE.command as [string];
      const words = (command: readonly string[]) => command.map(quoted).join(' ');
      const { path, port } = readinessProbe.httpGet;
      const { containerPort } = ports.find(({ name }) => name === port)!;
      const [first, second, third] = pods as [string, string, string];
      const probe = `curl -sf http://${first}:${containerPort}${path}`;
      const alice = '-u alice -P wonderland -q 1';
      const output = await paste(
        `npx shoalmq passwd passwords alice
        printf '#!/bin/sh\\nexec node ${resolve('dist/cli.js')} "$@"\\n' >${program}; chmod +x ${program}
        export PATH=$PWD:$PATH
        ${MACHINES}
        at=1
        for pod in ${pods.join(' ')}; do
          machine $pod 10.0.0.$at
          echo 10.0.0.$((at++)) ${RELEASE}-nodes >>hosts
          cp passwords $pod/etc/shoalmq/files
        done
        for pod in ${pods.join(' ')}; do on $pod ". $pod/env; ${words([program, ...args])}" >$pod.log 2>&1 & done
        for pod in ${pods.join(' ')}; do on $pod up || { cat $pod.log; exit 1; }; done
        until on ${first} '. ${first}/env; shoalmq cluster members' | grep '^3 hosts'; do sleep 0.2; done
        on ${second} '${probe}'
        on ${third} 'mosquitto_pub -h ${first} ${alice} -r -t news -m "from another pod"'
        on ${first} 'mosquitto_sub -h ${second} ${alice} -t news -C 1'
        on ${first} ". ${first}/env; ${words([...lifecycle.preStop.exec.command, '--notice=0'])}"
        on ${second} '${probe}' || echo 'nobody is sent to it'`,
        folder,
      );
      expect(output).toMatch(/^from another pod$/m);
      expect(output).toMatch(/^mq-node-0 is drained and may be stopped\.$/m);
      expect(output).toMatch(/^nobody is sent to it$/m);
    },
  );
});
