import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { createPrivateKey } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { Consumer } from '@platformatic/kafka';
import type { SinkRecord } from '../../../../src/integrations/connector/sink-record.js';
import { freePort } from '../../e2e/broker.js';
import type { Certificates } from '../../e2e/certificates.js';
import { until } from '../../e2e/deadline.js';
import type { SinkTarget } from '../../e2e/http-target.js';
import { lacksProgram } from '../../requirements.js';

export const lacksKafka = () => lacksProgram('java', 'mvn');
export const PARTITIONS = 6;

const run = promisify(execFile);
const JAVA = [
  '-Xmx512m',
  '-XX:+UseSerialGC',
  '-XX:TieredStopAtLevel=1',
  '-Dorg.slf4j.simpleLogger.logFile=System.out',
];
const SCRAM = ['SCRAM-SHA-256', 'SCRAM-SHA-512'];

interface KafkaOptions {
  /** With these the server has a second port, which needs TLS and the login `test` with `secret`. */
  readonly certificates?: Certificates;
  /** The running server whose cluster this one joins. Without it, this server is the controller of a new cluster. */
  readonly controller?: Kafka;
  /** The number of replicas of a new topic. */
  readonly replicas?: number;
}

let lastId = 0;

/** One Kafka server. */
export class Kafka implements SinkTarget {
  port = 0;
  securePort = 0;
  private readonly id = ++lastId;
  private readonly options: KafkaOptions;
  private controllerAddress = '';
  private folder = '';
  private java: string[] = [];
  private process: ChildProcess | undefined;

  constructor(options: KafkaOptions = {}) {
    this.options = options;
  }

  async start(): Promise<void> {
    if (this.folder === '') await this.create();
    const child = spawn('java', [...this.java, 'kafka.Kafka', 'server.properties'], { cwd: this.folder });
    let [log, isStarted] = ['', false];
    this.process = child;
    for (const stream of [child.stdout, child.stderr])
      stream.on('data', text => {
        log = log.slice(-4_000) + text;
        isStarted ||= log.includes('Kafka Server started');
      });
    await until('Kafka has started', () => isStarted || child.exitCode !== null);
    if (!isStarted) throw new Error(`Kafka has ended: ${log}`);
  }

  signal(signal: 'SIGSTOP' | 'SIGCONT'): void {
    this.process!.kill(signal);
  }

  async kill(): Promise<void> {
    if (this.process?.kill('SIGKILL')) await once(this.process, 'close');
    this.process = undefined;
  }

  async remove(): Promise<void> {
    await this.kill();
    rmSync(this.folder, { recursive: true, force: true });
  }

  settings(name: string): object {
    return { url: `kafka://127.0.0.1:${this.port}/${name}` };
  }

  async read(name: string): Promise<SinkRecord[]> {
    return (await this.readRaw(name)).map(({ headers, value }) => {
      const { id, tenant, topic, clientid = null, username = null, properties = '{}', ...rest } = headers;
      const typed = {
        timestamp: Number(rest.timestamp),
        qos: Number(rest.qos),
        retain: rest.retain === 'true',
      };
      return {
        id: id!,
        tenant: tenant!,
        topic: topic!,
        clientid,
        username,
        ...typed,
        properties: JSON.parse(properties),
        payload: value,
      };
    });
  }

  async readRaw(topic: string) {
    const bootstrapBrokers = [`127.0.0.1:${this.port}`];
    const consumer = new Consumer({ clientId: 'test', groupId: 'test', bootstrapBrokers, retries: 0 });
    const found = [];
    try {
      const { id: topicId, partitions } = (await consumer.metadata({ topics: [topic] })).topics.get(topic)!;
      for (let partition = 0; partition < PARTITIONS; partition++)
        for (let fetchOffset = 0n, end = 1n; fetchOffset < end;) {
          const wanted = {
            partition,
            fetchOffset,
            partitionMaxBytes: 2 ** 22,
            currentLeaderEpoch: -1,
            lastFetchedEpoch: -1,
          };
          const answer = await consumer.fetch({
            node: partitions[partition]!.leader,
            maxWaitTime: 0,
            topics: [{ topicId, partitions: [wanted] }],
          });
          const { highWatermark, records } = answer.responses[0]!.partitions[0]!;
          end = highWatermark;
          for (const batch of records ?? [])
            for (const { key, value, headers, offsetDelta, timestampDelta } of batch.records) {
              const texts: Record<string, string> = Object.fromEntries(headers.map(pair => pair.map(String)));
              const timestamp = Number(batch.firstTimestamp + timestampDelta);
              found.push({ partition, key: String(key), value: value!, headers: texts, timestamp });
              fetchOffset = batch.firstOffset + BigInt(offsetDelta + 1);
            }
        }
    } finally {
      await consumer.close();
    }
    return found;
  }

  private async create(): Promise<void> {
    const jars = (await run('sh', ['test/support/long/sinks/install-kafka.sh'])).stdout.trim();
    const cwd = (this.folder = mkdtempSync(join(tmpdir(), 'shoalmq-kafka-data-')));
    const { certificates, controller = this, replicas = 1 } = this.options;
    const isController = controller === this;
    this.controllerAddress = `127.0.0.1:${await freePort()}`;
    this.java = [...JAVA, '-cp', join(jars, '*')];
    this.port = await freePort();
    this.securePort = await freePort();
    const secure = certificates === undefined ? '' : `,SASL_SSL://127.0.0.1:${this.securePort}`;
    const listeners = `PLAINTEXT://127.0.0.1:${this.port}${secure}`;
    const login = 'org.apache.kafka.common.security';
    const settings = [
      `process.roles=${isController ? 'broker,controller' : 'broker'}`,
      `node.id=${this.id}`,
      `listeners=${listeners}${isController ? `,CONTROLLER://${this.controllerAddress}` : ''}`,
      `advertised.listeners=${listeners}`,
      'listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL',
      'controller.listener.names=CONTROLLER',
      `controller.quorum.voters=${controller.id}@${controller.controllerAddress}`,
      'log.dirs=data',
      `num.partitions=${PARTITIONS}`,
      `default.replication.factor=${replicas}`,
      'log.cleaner.dedupe.buffer.size=2000000',
      `sasl.enabled.mechanisms=PLAIN,${SCRAM}`,
      `listener.name.sasl_ssl.plain.sasl.jaas.config=${login}.plain.PlainLoginModule required user_test="secret";`,
      ...SCRAM.map(
        one =>
          `listener.name.sasl_ssl.${one.toLowerCase()}.sasl.jaas.config=${login}.scram.ScramLoginModule required;`,
      ),
      'ssl.keystore.type=PEM',
      'ssl.keystore.location=server.pem',
    ];
    writeFileSync(join(cwd, 'server.properties'), settings.join('\n'));
    if (certificates !== undefined) {
      const key = createPrivateKey(readFileSync(certificates.keyFile)).export({
        type: 'pkcs8',
        format: 'pem',
      });
      writeFileSync(join(cwd, 'server.pem'), `${key}${readFileSync(certificates.certFile)}`);
    }
    const users = SCRAM.flatMap(one => ['--add-scram', `${one}=[name=test,password=secret]`]);
    const format = [
      'kafka.tools.StorageTool',
      'format',
      '-t',
      'AAAAAAAAAAAAAAAAAAAAAg',
      '-c',
      'server.properties',
    ];
    await run('java', [...this.java, ...format, ...users], { cwd });
  }
}
