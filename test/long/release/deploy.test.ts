/**
 * Runs the commands of docs/deploy in their environments, but without systemd and without containers. Each container becomes a
 * machine in a network namespace (shell.ts).
 */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { afterEach, beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { parse } from 'yaml';
import { sleep } from '../../support/e2e/client/client.js';
import { eventually } from '../../support/e2e/deadline.js';
import { imageOf, quoted } from '../../support/long/release/image.js';
import { lacksShell, MACHINES, paste } from '../../support/long/release/shell.js';
import { blocks } from '../../support/markdown.js';
import { lacksProgram } from '../../support/requirements.js';

const HEARTBEAT = 'WATCHDOG=1';
const WATCHDOG_MS = 400;
const COMPOSE_FILES = ['compose.yaml', 'compose.modules.yaml'];
const DATA_DIR = '/var/lib/shoalmq';
/** Stands in for systemd, and prints each notification as a line. */
const LISTENER = `use IO::Socket::UNIX; use Socket; $| = 1;
my $socket = IO::Socket::UNIX->new(Type => SOCK_DGRAM, Local => $ARGV[0]) or die $!;
print "listening\\n";
while (defined $socket->recv(my $news, 4096)) { print "$news\\n" unless $news eq 'BARRIER=1' }`;

const noShell = await lacksShell();
let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'shoalmq-deploy-'));
});
afterEach(() => {
  rmSync(directory, { recursive: true, force: true });
});

const deployed = (name: string) => readFileSync(resolve('docs/deploy', name), 'utf8');

/** The value of a directive of the unit. */
function directive(unit: string, name: string): string {
  return new RegExp(`^${name}=(.*)$`, 'm').exec(unit)![1]!;
}

describe.skipIf(lacksProgram('systemd-notify', 'systemd-analyze', 'perl'))('the unit for systemd', () => {
  const unit = deployed('shoalmq.service');

  it('is one that systemd accepts', () => {
    const file = join(directory, 'shoalmq.service');
    // Its program is not installed here.
    writeFileSync(file, unit.replace('/usr/bin/shoalmq', '/bin/true'));
    expect(execFileSync('systemd-analyze', ['verify', file], { encoding: 'utf8', stdio: 'pipe' })).toBe('');
  });

  it('leaves node.dataDir to the file, and cannot write to a relative one', () => {
    expect(unit).not.toMatch(/^Environment|^ReadWritePaths/m);
    const directives = ['ProtectSystem', 'WorkingDirectory', 'StateDirectory'].map(name =>
      directive(unit, name),
    );
    expect(directives).toEqual(['strict', '/etc/shoalmq', 'shoalmq']);
  });

  it('is notified that the broker is ready, healthy and stopping', async () => {
    const socket = join(directory, 'notify.sock');
    const systemd = spawn('perl', ['-e', LISTENER, socket], { stdio: ['ignore', 'pipe', 'inherit'] });
    const notifications: string[] = [];
    createInterface({ input: systemd.stdout }).on('line', line => notifications.push(line));
    await eventually(async () => expect(notifications.shift()).toBe('listening'));

    const config = join(directory, 'shoalmq.yaml');
    const dataDir = join(directory, 'imported');
    const listeners = { tcp: { port: 0 }, ws: { enabled: false } };
    writeFileSync(config, JSON.stringify({ node: { dataDir }, listeners, metrics: { port: 0 } }));
    const [program, ...args] = directive(unit, 'ExecStart').split(' ') as [string, ...string[]];
    expect(program).toBe('/usr/bin/shoalmq');
    const given = args.map(arg => arg.replace('/etc/shoalmq/shoalmq.yaml', config));
    const broker = spawn(process.execPath, [resolve('dist/cli.js'), ...given], {
      env: {
        ...process.env,
        NOTIFY_SOCKET: socket,
        WATCHDOG_USEC: String(1_000 * WATCHDOG_MS),
      },
      stdio: 'ignore',
    });
    onTestFinished(() => {
      for (const child of [broker, systemd]) child.kill('SIGKILL');
    });
    const ended = once(broker, 'exit');
    await eventually(async () =>
      expect(notifications.slice(0, 3)).toEqual(['READY=1', HEARTBEAT, HEARTBEAT]),
    );

    expect(readdirSync(dataDir)).toContain('ranges');

    // A frozen broker must fall silent, so that systemd restarts it. A notification may still be on its way.
    broker.kill('SIGSTOP');
    await eventually(async () => {
      const count = notifications.length;
      await sleep(2 * WATCHDOG_MS);
      expect(notifications.length).toBe(count);
    });
    broker.kill('SIGCONT');
    broker.kill('SIGTERM');
    expect(await ended).toEqual([0, null]);
    await eventually(async () => expect(notifications).toContain('STOPPING=1'));
    systemd.kill();
    await once(systemd, 'exit');
  });
});

interface Container {
  readonly hostname: string;
  readonly ports?: readonly string[];
  readonly healthcheck?: { readonly test: readonly string[] };
  readonly environment: Readonly<Record<string, string>>;
}

it('the image is built by its commands, with the licences and without the secrets of a checkout', () => {
  // uwebsockets.test.ts has the step that downloads from GitHub.
  const env = { ...process.env, UWEBSOCKETS: 'no' };
  const run = (cwd: string, script: string) =>
    execFileSync('sh', ['-c', script], { cwd, env, encoding: 'utf8', stdio: 'pipe' });
  run(directory, `git clone --quiet --depth 1 "file://${resolve('.')}" checkout && mkdir build image`);
  writeFileSync(join(directory, 'checkout/cluster.key'), 'secret');
  const [building, image] = deployed('Dockerfile')
    .split(/^FROM .*$/m)
    .slice(1) as [string, string];
  const fromCheckout = (stage: string) => [...stage.matchAll(/^COPY (?!--from)(.*) (\S+)$/gm)];
  for (const line of building.replaceAll('\\\n', '').split('\n')) {
    const [, from, to] = fromCheckout(line)[0] ?? [];
    if (from !== undefined) run(directory, `cd checkout && cp -r ${from} ../build/${to}`);
    if (line.startsWith('RUN ')) run(join(directory, 'build'), line.slice('RUN '.length));
  }
  for (const [, from] of fromCheckout(image)) run(directory, `cd checkout && cp ${from} ../image`);
  expect(readdirSync(join(directory, 'build'))).not.toContain('cluster.key');
  expect(readdirSync(join(directory, 'image')).sort()).toEqual(['LICENSE']);
  const needed = fromCheckout(building + image).flatMap(([, from]) => from!.split(' '));
  const patterns = deployed('Dockerfile.dockerignore').match(/^[^#\n].*/gm);
  expect(patterns).toEqual(['*', ...needed.map(name => `!${name}`)]);
  const copied = [...image.matchAll(/^COPY --from=build \/build\/(\S+) \/opt\/shoalmq\/(\S*)$/gm)];
  expect(copied.map(([, from, to]) => to || from)).toEqual(['package.json', 'node_modules', 'dist']);
  run(directory, `mv ${copied.map(([, from]) => `build/${from}`).join(' ')} image`);
  expect(run(directory, 'node image/dist/cli.js version')).toMatch(/^\d+\.\d+\.\d+\n$/);
});

describe.skipIf(noShell)('the containers', () => {
  const { environment, command, health } = imageOf(deployed('Dockerfile'));

  /** Returns a script that starts each container in its own folder and waits until all are ready. */
  function containers(services: readonly Container[]): string {
    const lines = services.map(({ hostname, environment: own }, at) => {
      const all = Object.entries({ ...environment, ...own }).map(([name, value]) => `${name}=${value}`);
      const exported = all.map(entry => quoted(entry.replace(DATA_DIR, 'data'))).join(' ');
      const script = `mkdir -p ${hostname}; cd ${hostname}; export ${exported}; npx ${command.join(' ')}`;
      return `machine ${hostname} 10.0.0.${at + 1}; on ${hostname} ${quoted(script)} >${hostname}.log 2>&1 &`;
    });
    const names = services.map(({ hostname }) => hostname).join(' ');
    return `${lines.join('\n')}\nfor name in ${names}; do on $name up; done`;
  }

  it('of the manual serve a client outside, and only with its login', async () => {
    const page = blocks('docs/install.md').find(block => block.includes('docker run'))!;
    const [, name, value] = /-e '(\w+)=(.*?)'/.exec(page)!;
    const afterStart = page.slice(page.indexOf('until ')).replaceAll('mosquitto_pub', '$& -h shoalmq');
    const output = await paste(
      `${MACHINES}
      ${containers([{ hostname: 'shoalmq', environment: { [name!]: value! } }])}
      ip addr add 10.0.0.100/24 dev br0
      inside() { on shoalmq "cd shoalmq; npx $*"; }
      ${afterStart.replace(/docker exec (-i )?shoalmq/g, 'inside').trim()} && echo admitted
      mosquitto_pub -h shoalmq -t demo -m anonymous || echo refused`,
      directory,
    );
    expect(output).toMatch(/^admitted\nrefused$/m);
  });

  it.each(COMPOSE_FILES)('of %s keep their data through down and up, at other addresses', async file => {
    const services: Container[] = Object.values(parse(deployed(file), { merge: true }).services);
    const names = services.map(({ hostname }) => hostname).join(' ');
    const [first, second] = services
      .filter(one => one.environment.SHOALMQ_LISTENERS__TCP__HOST !== undefined)
      .map(({ hostname }) => hostname);
    const serves = services[0]!.healthcheck!.test.slice(1).map(quoted).join(' ');
    const wait = `for name in ${names}; do until on $name ${quoted(serves)}; do sleep 0.2; done; done`;
    const output = await paste(
      `${MACHINES}
      ${containers(services)}; ${wait}
      on ${first} 'mosquitto_sub -i kept -c -q 1 -t queued -E && mosquitto_pub -q 1 -t queued -m waiting'
      on ${first} 'mosquitto_pub -q 1 -r -t retained -m kept'
      pkill -f '^node '; while pkill -0 -f '^node '; do sleep 0.2; done
      for name in ${names}; do ip link delete to-$name; done; echo '127.0.0.1 localhost' >hosts
      ${containers(services.toReversed())}; ${wait}
      on ${second} 'mosquitto_sub -i kept -c -q 1 -t retained -C 2 -v'`,
      directory,
    );
    expect(output).toMatch(/^queued waiting\nretained kept$/m);
  });

  it.each(COMPOSE_FILES)('of %s are one broker, and healthy', async file => {
    const services: Container[] = Object.values(parse(deployed(file), { merge: true }).services);
    const names = services.map(({ hostname }) => hostname);
    const takeClients = services.filter(one => one.environment.SHOALMQ_LISTENERS__TCP__HOST !== undefined);
    const [first, second] = takeClients.map(({ hostname }) => hostname);
    const [, ...serves] = services[0]!.healthcheck!.test;
    const checks = [health, serves].map(check => check.map(quoted).join(' ')).join(' && ');
    const output = await paste(
      `${MACHINES}
      ${containers(services)}
      until on ${first} 'npx shoalmq cluster members --set node.dataDir=${first}/data' | grep '^${names.length} hosts'
      do sleep 0.2; done
      for name in ${names.join(' ')}; do on $name ${quoted(checks)} && echo $name is healthy; done
      on ${first} 'mosquitto_pub -h ${second} -q 1 -r -t news -m "from another container"'
      on ${second} 'mosquitto_sub -h ${first} -t news -C 1'
      link=$(on ${first} 'cd ${first}; npx shoalmq dashboard' | grep -o 'http://[^ ]*'); echo $link
      echo '{"code": "'\${link##*=}'"}' | on ${second} 'curl -s --connect-to ::${first}: --json @- 127.0.0.1:9465/api/v1/session'`,
      directory,
    );
    for (const name of names) expect(output).toContain(`${name} is healthy`);
    expect(output).toMatch(/^from another container$/m);
    expect(takeClients[0]!.ports).toContain('127.0.0.1:9465:9465');
    expect(output).toMatch(/^http:\/\/localhost:9465\/.*\n.*"csrfToken"/m);
  });
});
