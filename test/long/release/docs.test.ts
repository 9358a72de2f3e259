/**
 * Pastes the examples of the documentation into a shell (shell.ts). Each test picks the fenced blocks of a page by language and
 * position, and checks the output for the lines that the page promises.
 */
import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { packageVersion } from '../../../src/common/base/io/version.js';
import { SMOKE } from '../../support/e2e/tiers.js';
import { lacksShell, MACHINES, paste as runPasted } from '../../support/long/release/shell.js';
import { blocks } from '../../support/markdown.js';
import { lacksProgram } from '../../support/requirements.js';

const noShell = await lacksShell();
let directory: string;

const paste = (script: string) => runPasted(script, directory);

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'shoalmq-docs-'));
});
afterEach(() => {
  rmSync(directory, { recursive: true, force: true });
});

describe.skipIf(noShell || lacksProgram('openssl', 'mosquitto'))('commands of the documentation', () => {
  it('README and tutorial: a queued message survives kill -9, and clients talk', SMOKE, async () => {
    const [start, queueAndKill, receive] = blocks('README.md');
    const [sameStart, tour] = blocks('docs/tutorial.md');
    expect(start).toContain(sameStart!.trim());
    const output = await paste(`(${start}) >broker.log 2>&1 &
      up
      ${queueAndKill}
      wait $!; echo "the broker ended with $?"
      npm start >>broker.log 2>&1 &
      up
      ${receive}
      ${tour}`);
    // A shell reports SIGKILL as 128 + 9.
    expect(output).toMatch(/^the broker ended with 137\ntwo lamps$/m);
    for (const line of ['it works', 'kept for you', 'one', 'two$', packageVersion()])
      expect(output).toMatch(new RegExp(`^(?:ShoalMQ |shoalmq )?${line}`, 'm'));
    expect(output).toMatch(/^shoalmq_deliveries/m);
  });

  it('tutorial: a broker gets TLS and a user, and grows to three nodes', async () => {
    const rest = blocks('docs/tutorial.md').slice(2, 6);
    // The page stops jobs as an interactive shell does, with their child processes.
    const output = await paste(`set -m\n${rest.join('\n')}`);
    expect(output).toMatch(/^home\/lamp on$.*^3 hosts.*^home\/lamp\/set off$/ms);
    expect(output).toContain('Publish 1 failed: Not authorized');
  });

  it('cluster, maintenance, storage: three nodes are one broker, one is drained, and all are inspected', async () => {
    const [nodes, steer, stop, , , drain, rebalance] = blocks('docs/cluster.md');
    const examples = [
      blocks('docs/internals/storage.md', 'console')[0],
      blocks('docs/cluster.md', 'console').at(-1),
    ];
    const stored = examples.join('\n').match(/(?<=^\$ ).*/gm)!;
    const replicated = `until ${stored[0]} | grep -q 'apply-0@a apply-0@b apply-0@c'; do sleep 0.1; done`;
    const output = await paste(
      [
        nodes,
        drain,
        rebalance,
        replicated,
        ...stored,
        'echo',
        // These commands take the cluster apart.
        steer,
        stop,
      ].join('\n'),
    );
    expect(output).toMatch(/^hello from b$/m);
    expect(output).toMatch(/^b is drained and may be stopped\.$/m);
    expect(output).toMatch(/^b serves again$/m);
    expect(output).toMatch(/^no node has more than its share/m);
    expect(output).toMatch(/^RANGE +SERVICE .*^done, revision 1\ncalm$/ms);
    expect(output).toMatch(/^\W*c +\S+ +alive/m);
    expect(output).toContain('Nothing looks wrong from a');
  });

  it('cluster: two machines with a secret and certificates are one broker', async () => {
    const [, , , secrets, start] = blocks('docs/cluster.md');
    const output = await paste(`${MACHINES}
      ${secrets}
      for name in one two; do mkdir $name; cp cluster.key node.key node.pem cluster-ca.pem $name; done
      machine one 10.0.0.1; machine two 10.0.0.2
      for name in one two; do on $name 'cd $HOSTNAME; ${start}' 2>$name.log & done
      on one up; on two up
      until on one 'npx shoalmq cluster members --set node.dataDir=one/data' | grep '^2 hosts'; do sleep 0.2; done
      on one 'mosquitto_sub -c -i reader -q 1 -t news -E'
      on two 'mosquitto_pub -q 1 -t news -m "from the other machine"'
      on one 'mosquitto_sub -c -i reader -q 1 -t news -C 1'`);
    expect(output).toMatch(/^from the other machine$/m);
  });

  it.skipIf(lacksProgram('haproxy', 'promtool', 'iptables'))(
    'production: an imported user publishes over TLS through HAProxy, which takes out a node that is cut off',
    async () => {
      const page = 'docs/install.md';
      const node = blocks(page, 'yaml').find(block => block.includes('seeds:'));
      const [prometheus] = blocks('docs/monitoring.md', 'yaml');
      const [rights, publish] = blocks(page).slice(-2);
      const ours = node!.replaceAll('/etc/shoalmq', directory).replace('/var/lib/shoalmq', 'data');
      writeFileSync(join(directory, 'shoalmq.yaml'), ours);
      writeFileSync(join(directory, 'haproxy.cfg'), blocks(page, 'haproxy')[0]!);
      writeFileSync(join(directory, 'prometheus.yml'), prometheus!);
      writeFileSync(join(directory, 'users.sh'), `${blocks('docs/authentication.md')[2]}npx ${rights}`);
      const output = await paste(`${MACHINES}
        cp ${resolve('docs/deploy/prometheus-alerts.yaml')} . && promtool check config prometheus.yml || exit
        ${blocks('docs/cluster.md').find(block => block.includes('openssl rand'))}
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout public.key -out public.pem -subj /CN=mqtt.example.com
        ip addr add 10.0.0.100/24 dev br0; echo 10.0.0.100 mqtt.example.com >>hosts
        export SHOALMQ_CONFIG=$PWD/shoalmq.yaml
        machine a 10.0.0.1; machine b 10.0.0.2; machine c 10.0.0.3
        for name in a b c; do mkdir $name; on $name 'cd $HOSTNAME; npx shoalmq start' >$name.log 2>&1 & done
        for name in a b c; do on $name up; done
        on a 'cd a; . ../users.sh'
        until [ $(on a 'cd a; npx shoalmq kv ranges' | grep -c 'apply-0@a apply-0@b apply-0@c') = 3 ]; do sleep 0.2; done
        haproxy -db -f haproxy.cfg 2>haproxy.log &
        on c 'for peer in a b; do iptables -A INPUT -s $peer -j DROP; iptables -A OUTPUT -d $peer -j DROP; done'
        until grep 'nodes/c is DOWN.*503' haproxy.log; do sleep 0.2; done
        for attempt in 1 2 3; do ${publish!.trim()} --cafile public.pem -r 2>&1 && echo published; done`);
      expect(output).toContain('users: 1 added');
      expect(output).toMatch(/is DOWN.*\n(published\n){3}/);
    },
  );

  it('tutorial: a broker moves to the folders of a service with its user, its data and its certificate', async () => {
    const [certificate, move, renewal] = blocks('docs/tutorial.md').slice(6);
    const ours = (text: string) =>
      text
        .replace(/\/(etc|var\/lib)\//g, `${directory}$&`)
        .replace('/usr/lib/node_modules/shoalmq', resolve('.'))
        .replace(/(-g|-R) shoalmq/g, '$1 root');
    writeFileSync(join(directory, 'shoalmq.yaml'), blocks('docs/tutorial.md', 'yaml')[0]!.trim());
    // The test adds no user to the machine, and starts the unit's command in the unit's folder without systemd.
    const output = await paste(`set -em
      mkdir -p etc/systemd/system var/lib; ip addr add 192.168.1.20/32 dev lo
      shoalmq() { npx shoalmq "$@"; }
      useradd() { :; }
      unit() { sed -n "s|/usr/bin/||; s|/etc/|${directory}&|; s/^$1=//p" ${directory}/etc/systemd/system/shoalmq.service; }
      systemctl() { (cd $(unit WorkingDirectory); $(unit ExecStart)) >service.log 2>&1 & up; }
      ann='-h 192.168.1.20 -p 8883 --cafile ca.pem -u ann -P secret -t demo'
      ${certificate}
      SHOALMQ_CONFIG=shoalmq.yaml npm start >broker.log 2>&1 &
      up
      printf secret | shoalmq users set ann --stdin
      mosquitto_pub $ann -q 1 -r -m moved
      kill -INT $!; wait $!
      ${ours(move)}${certificate}${ours(renewal)}
      until openssl s_client -connect 192.168.1.20:8883 </dev/null 2>/dev/null | openssl x509 | cmp -s - host.pem; do sleep 0.2; done
      mosquitto_sub $ann -C 1`);
    expect(output).toMatch(/^Health: green.*#login=.*^moved$/ms);
  });

  it('deployments: a session is kept by a node that serves no clients', async () => {
    const output = await paste(blocks('docs/cluster.md').at(-1)!);
    expect(output).toMatch(/^kept for you$/m);
    expect(output).toMatch(/^\W*left .* mqtt api$/m);
    expect(output).toMatch(/^\W*store .* inbox retain api$/m);
  });

  it('backup: a second node serves the data of the first', async () => {
    const output = await paste(blocks('docs/backup.md')[0]!);
    expect(output).toMatch(/^home\.backup has 0 sessions and 1 retained message: /m);
    expect(output).toMatch(/^0 sessions and 1 retained message of .* are restored$/m);
    expect(output).toMatch(/^on$/m);
  });

  it('api: a key publishes, reads and bans', async () => {
    const output = await paste(
      `npm start >broker.log 2>&1 &\nup\n${blocks('docs/api.md')[0]}\nhead -c 20 openapi.json`,
    );
    expect(output).toMatch(/"topic":"demo\/state".*"who":"sensor-17".*^\{"openapi":"3\.1/ms);
  });

  it('queues: a job waits for its worker', async () => {
    const output = await paste(`npm start >broker.log 2>&1 &\nup\n${blocks('docs/queues.md')[0]}`);
    expect(output).toMatch(/^crew +default +jobs\/# +\S+ +running +0 +1 .*^photo-17$/ms);
  });

  it("pools: each kind of backend stores a device's reports in their order", SMOKE, async () => {
    writeFileSync(join(directory, 'backend.mjs'), blocks('docs/pools.md', 'js')[0]!);
    const output = await paste(`ln -s ${resolve('node_modules')} .
      npm start >broker.log 2>&1 &
      up
      { ${blocks('docs/pools.md')[0]} } >pool.log
      until [ $(grep -c subscribed pool.log) = 3 ] && npx shoalmq queues | grep -q running; do sleep 0.1; done
      seq 3 | mosquitto_pub -q 1 -t fleet/7 -l
      until [ $(grep -c stores pool.log) = 9 ]; do sleep 0.1; done
      cat pool.log; npx shoalmq lag`);
    for (const group of ['$share/ingest', '$oshare/fixed', '$share/loose'])
      expect(output.split('\n').filter(line => line.startsWith(group))).toEqual(
        [1, 2, 3].map(report => `${group}/fleet/# stores fleet/7 ${report}`),
      );
    expect(output).toMatch(/^queue +ingest /m);
  });

  it('sparkplug: the data of an edge node gets its names, and its birth is retained', async () => {
    const [start, trace, rebirth, certificates] = blocks('docs/sparkplug.md');
    writeFileSync(join(directory, 'edge.mjs'), blocks('docs/sparkplug.md', 'js')[0]!);
    const output = await paste(`ln -s ${resolve('node_modules')} .
      (${start}) >broker.log 2>&1 &
      up
      node edge.mjs &
      ${certificates}${rebirth}${trace}`);
    expect(output).toMatch(/^published the request to spBv1.0\/plant\/NCMD\/oven$/m);
    expect(output).toMatch(/^\$sparkplug\/certificates\/spBv1.0\/plant\/NBIRTH\/oven$.*Temperature = 180/ms);
  });

  it('logins: a stored user publishes under stored rules', async () => {
    expect(await paste(blocks('docs/authentication.md')[0]!)).toMatch(
      /^acme +user bob +allow +all +home\/# .*^on$/ms,
    );
  });

  it('logins: users are imported with plain-text passwords', async () => {
    const [storedUser, plainPasswords] = blocks('docs/authentication.md');
    const output = await paste(`${storedUser!.split('\n')[0]}
      up
      ${plainPasswords}
      mosquitto_pub -u sensor-16 -P battery-staple -t home/lamp -m on && echo admitted`);
    expect(output).toMatch(/users: 2 added.*^admitted$/ms);
  });

  it('tenants: a tenant is made, logged in to and limited', async () => {
    const output = await paste(blocks('docs/tenants.md')[0]!);
    expect(output.match(/Quota exceeded/g)).toHaveLength(1);
    expect(output).toMatch(/^retainedMessages +\d +1$/m);
  });

  it('tenants: a tenant moves to a group of stores with its data', async () => {
    const output = await paste(blocks('docs/tenants.md')[1]!);
    expect(output).toMatch(/^default +gold +kept there\non$/m);
  });

  it('security: passwords and access rules are enforced', async () => {
    const output = await paste(`(${blocks('docs/security.md')[0]}) >broker.log 2>&1 &
      up
      alice="-V 5 -q 1 -u alice -P wonderland"
      mosquitto_pub $alice -r -t home/lamp -m on
      mosquitto_pub $alice -r -t home/secret/lamp -m on
      mosquitto_sub $alice -v -t home/lamp -C 1
      mosquitto_pub -t home/lamp -m off || true`);
    expect(output).toMatch(/^home\/lamp on$/m);
    expect(output).toMatch(/Publish 1 failed: Not authorized/);
    expect(output).toMatch(/Connection error: .*(?:not authori[sz]ed|bad user)/i);
  });

  it('security: a listener asks for certificates of an authority', async () => {
    writeFileSync(join(directory, 'tls.yaml'), blocks('docs/security.md', 'yaml')[0]!);
    const output = await paste(`
      new="-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
      openssl req -x509 $new -keyout host.key -out host.pem -subj /CN=localhost -addext subjectAltName=DNS:localhost 2>/dev/null
      openssl req -x509 $new -keyout ca.key -out clients-ca.pem -subj /CN=clients 2>/dev/null
      openssl req $new -keyout lamp.key -out lamp.csr -subj /CN=lamp 2>/dev/null
      openssl x509 -req -in lamp.csr -CA clients-ca.pem -CAkey ca.key -CAcreateserial -out lamp.pem 2>/dev/null
      npx shoalmq start --config tls.yaml >broker.log 2>&1 &
      up
      server="-h localhost -p 8883 --cafile host.pem"
      mosquitto_pub $server --cert lamp.pem --key lamp.key -q 1 -r -t lamp -m 'with a certificate'
      mosquitto_pub $server -q 1 -r -t lamp -m 'without one' || echo refused
      mosquitto_sub -t lamp -C 1`);
    expect(output).toMatch(/^refused\nwith a certificate$/m);
  });

  it('configuration: the file of the example serves other machines', async () => {
    const file = blocks('docs/configuration.md', 'yaml')[0]!;
    const ours = file.replace(/\/(?:etc|var\/lib)\/shoalmq/g, directory).replace('10.0.0.1', '127.0.0.1');
    writeFileSync(join(directory, 'shoalmq.yaml'), ours);
    writeFileSync(join(directory, 'acl'), 'user alice\ntopic readwrite #\n');
    const output =
      await paste(`openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout host.key -out host.pem \\
        -subj /CN=broker -addext subjectAltName=IP:127.0.0.1 2>/dev/null
      npx shoalmq passwd passwords alice
      npx shoalmq start --config shoalmq.yaml >start.txt 2>broker.log &
      up
      cat start.txt
      alice="-h 127.0.0.1 -p 8883 --cafile host.pem -u alice -P wonderland"
      mosquitto_pub $alice -q 1 -r -t devices/alice/tls -m 'over TLS'
      eval "$(sed -n 's/^tls .*mosquitto_sub/mosquitto_sub -C 1/p' start.txt | sed 's/USER/alice/g; s/PASSWORD/wonderland/')"`);
    expect(output).toMatch(/^devices\/alice\/tls over TLS$/m);
    expect(output).not.toMatch(/^(?:tcp|ws) /m);
  });

  it('recipes: a small broker serves its network, keeps messages for an offline device, and logs its clients', async () => {
    const page = 'docs/recipes.md';
    const pages = [page, 'docs/sizing.md'];
    const settings = [...pages.flatMap(one => blocks(one, 'yaml')), 'log: { level: debug }'];
    writeFileSync(join(directory, 'shoalmq.yaml'), settings.join(''));
    const commands = pages
      .flatMap(one => blocks(one, 'console'))
      .flatMap(block => block.match(/(?<=^\$ ).*/gm)!);
    const output = await paste(`export SHOALMQ_CONFIG=shoalmq.yaml
      shoalmq() { npx shoalmq "$@"; }
      ip addr add 10.0.0.1/32 dev lo
      shoalmq start 2>broker.log &
      up
      set -e
      ${blocks(page)[0]}
      ${commands.join('\n')}
      cat broker.log`);
    expect(output).toMatch(/^tcp +0\.0\.0\.0:1883 /m);
    expect(output).toMatch(/may now grow to about \d+ bytes on the disk\./);
    expect(output).toContain('  memoryBytesMax: 256MiB\n  connectedQueuesBytesMax: 64MiB\n');
    expect(output).toMatch(/"level":20,.*"remoteAddress":"10\.0\.0\.1".*"a client is connected"/);
  });

  it('from mosquitto: its retained messages are imported', async () => {
    const [move] = blocks('docs/migrate.md');
    const output = await paste(`mkdir db
      printf '%s\\n' 'listener 1883' 'allow_anonymous true' 'user root' 'persistence true' "persistence_location $PWD/db/" >mosquitto.conf
      mosquitto -c mosquitto.conf 2>/dev/null &
      until mosquitto_pub -r -q 1 -t demo -m kept 2>/dev/null; do sleep 0.1; done
      kill $!; wait $! || true
      (${move!.replace('/etc/mosquitto/', '')}) >broker.log 2>&1 &
      up
      mosquitto_sub -t demo -C 1`);
    expect(output).toMatch(/^kept$/m);
  });
});

it('programs of the documentation run, and end', async () => {
  const [program] = blocks('docs/migrate.md', 'js');
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', program!]);
  expect(stdout).toBe('alice/greeting: hello\n');
});
