import { setTimeout as sleep } from 'node:timers/promises';
import { onTestFinished } from 'vitest';
import type { Target } from '../e2e/client/wire.js';
import { DEADLINE_MS } from '../e2e/deadline.js';
import { docker, IMAGE, run, uniqueName } from './docker.js';

const POLL_MS = 500;
const PORTS = { tcp: 1883, ws: 8080, tls: 8883, metrics: 9464 } as const;
const OPEN_TO_ALL = [
  '--env=SHOALMQ_AUTH__ANONYMOUS=true',
  '--env=SHOALMQ_LISTENERS__TCP__HOST=0.0.0.0',
  '--env=SHOALMQ_LISTENERS__WS__HOST=0.0.0.0',
];

/** The fields of `docker inspect` that tests read. */
export interface Inspection {
  readonly State: {
    readonly Running: boolean;
    readonly ExitCode: number;
    readonly OOMKilled: boolean;
    readonly Pid: number;
    readonly Health?: { readonly Status: string };
  };
  readonly NetworkSettings: {
    readonly Ports: Readonly<Record<string, readonly { readonly HostPort: string }[] | null>>;
    readonly Networks: Readonly<Record<string, { readonly IPAddress: string }>>;
  };
}

/** A container of the running test. It is removed with its unnamed volumes when the test ends, and a failure prints its log. */
export class Container {
  readonly name = uniqueName();

  constructor() {
    onTestFinished(async ({ task }) => {
      if (task.result?.state === 'fail') console.error(await this.log().catch(String));
      await docker('rm', '--force', '--volumes', this.name);
    });
  }

  async inspect(): Promise<Inspection> {
    return JSON.parse(await docker('container', 'inspect', this.name))[0];
  }

  log(): Promise<string> {
    return run('sh', '-c', `docker logs ${this.name} 2>&1`);
  }

  exec(...command: readonly string[]): Promise<string> {
    return docker('exec', this.name, ...command);
  }

  /** Returns the published ports, which change with each start. */
  async published(): Promise<Target & { readonly metrics: string }> {
    const { Ports } = (await this.inspect()).NetworkSettings;
    const portOf = (name: keyof typeof PORTS) => Number(Ports[`${PORTS[name]}/tcp`]?.[0]?.HostPort);
    const ports = { tcp: portOf('tcp'), ws: portOf('ws'), tls: portOf('tls') };
    return { host: '127.0.0.1', ports, metrics: `http://127.0.0.1:${portOf('metrics')}` };
  }

  /** Returns the container's own address, with no proxy that buffers in between. Only a Linux host reaches it. */
  async direct(): Promise<Target> {
    const [network] = Object.values((await this.inspect()).NetworkSettings.Networks);
    return { host: network!.IPAddress, ports: { tcp: PORTS.tcp, ws: PORTS.ws, tls: PORTS.tls } };
  }

  /** Waits until `/readyz` answers 200. Fails as soon as the container has ended. */
  async ready(): Promise<void> {
    const deadline = performance.now() + DEADLINE_MS;
    const url = `${(await this.published()).metrics}/readyz`;
    while (!(await fetch(url, { method: 'HEAD' }).catch(() => undefined))?.ok) {
      const { Running, ExitCode } = (await this.inspect()).State;
      if (!Running) throw new Error(`the container has ended with ${ExitCode}:\n${await this.log()}`);
      if (performance.now() > deadline) throw new Error('timed out waiting until the container is ready');
      await sleep(POLL_MS);
    }
  }
}

/** Starts a node for anonymous clients of this machine, and waits until it is ready. `options` are those of `docker run`. */
export async function startNode(...options: readonly string[]): Promise<Container> {
  const container = new Container();
  const published = Object.values(PORTS).map(port => `--publish=127.0.0.1::${port}`);
  await docker(
    'run',
    '--detach',
    `--name=${container.name}`,
    ...published,
    ...OPEN_TO_ALL,
    ...options,
    IMAGE,
  );
  await container.ready();
  return container;
}

/** Returns the name of a volume that is removed after the containers that the test starts later. */
export function newVolume(): string {
  const name = uniqueName();
  onTestFinished(async () => void (await docker('volume', 'rm', '--force', name)));
  return name;
}
