import { Message } from '../../../common/contract/message.js';
import { CERTIFICATES } from '../../../common/sparkplug/topics.js';
import { PROTOCOL_TOPIC_LIMITS } from '../../../common/topic/topic.js';
import { Publication } from '../message/publication.js';
import type { Publisher } from './publisher.js';
import { Step } from './step.js';

const PREFIX = Buffer.from(CERTIFICATES);

/**
 * Publishes the certificate of a Sparkplug birth (`features.sparkplugAware`): a retained copy at QoS 0, under CERTIFICATES
 * and the birth's topic. The step precedes the birth among the messages of their publisher. Certificates therefore keep the
 * order of their births, also across a reconnect, and a client that has received a birth finds its certificate.
 *
 * connection/certificate-rights.ts decides who may read a certificate.
 */
export class CertificateStep extends Step {
  private readonly certificate: Publication;
  private readonly publisher: Publisher;

  private constructor(certificate: Publication, publisher: Publisher) {
    super();
    this.certificate = certificate;
    this.publisher = publisher;
    this.costBytes = certificate.costBytes;
  }

  /** Submits the step for a birth that is about to be submitted. */
  static submit(birth: Publication, publisher: Publisher): void {
    const topic = Buffer.concat([PREFIX, birth.topicBytes]);
    if (topic.length > PROTOCOL_TOPIC_LIMITS.topicBytesMax)
      return publisher.drops.drop('topic_limit', birth, publisher);
    const message = Object.assign(birth.toMessage(new Message()), { topic, qos: 0, retain: true });
    const certificate = Publication.of(message);
    // A certificate without subscribers is still retained, and so counts as no drop.
    certificate.receivers = 1;
    publisher.router.setTopic(certificate, birth.topic!.tenant);
    publisher.submitStep(new CertificateStep(certificate, publisher));
  }

  override get followsSteps(): boolean {
    return true;
  }

  begin(): void {
    const { certificate, publisher } = this;
    publisher.router.whenReady(certificate.topic!, () => {
      publisher.dispatcher.dispatch(certificate, publisher, false);
      publisher.end(this);
    });
  }
}
