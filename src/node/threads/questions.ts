/** Carries an operator's questions (clients/questions.ts) to worker threads, over their control ports. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { AssertionError } from '../../base/assert.js';
import type { Log } from '../../base/env.js';
import type { Closable } from '../../base/scope.js';
import { ANSWER_MS_MAX, type Kind, type Question, type Responder } from '../../clients/questions.js';

export interface QuestionControl {
  readonly kind: 'question';
  readonly id: number;
  readonly question: Question;
}

export interface AnswerReport {
  readonly kind: 'answer';
  readonly id: number;
  /** Undefined if the thread could not answer. */
  readonly answer: unknown;
}

/** The most questions that wait for this node's threads. Further ones get no answer. */
const WAITING_MAX = 4_096;

interface Waiting {
  readonly timer: NodeJS.Timeout;
  resolve: ((answer: unknown) => void) | undefined;
}

/** The main thread's side. */
export class ThreadQuestions {
  private readonly waiting = new Map<number, Waiting>();
  private lastId = 0;

  /** Resolves with the thread's answer, or with undefined if none comes in time. */
  ask(thread: { send(control: QuestionControl): void }, question: Question): Promise<unknown> {
    if (this.waiting.size >= WAITING_MAX) return Promise.resolve(undefined);
    const id = ++this.lastId;
    const timer = setTimeout(() => this.onAnswer({ id, answer: undefined }), ANSWER_MS_MAX).unref();
    return new Promise(resolve => {
      this.waiting.set(id, { timer, resolve });
      thread.send({ kind: 'question', id, question });
    });
  }

  onAnswer({ id, answer }: Omit<AnswerReport, 'kind'>): void {
    const waiting = this.waiting.get(id);
    if (waiting === undefined) return;
    this.waiting.delete(id);
    clearTimeout(waiting.timer);
    waiting.resolve?.(answer);
    // V8 keeps a map's former tables until a major collection, and they must not keep the answer alive.
    waiting.resolve = undefined;
  }
}

/** A worker thread's side. It begins one question per turn, so that clients are served between any two of them. */
export class QuestionServer implements Closable {
  private readonly port: { postMessage(report: AnswerReport): void };
  private readonly log: Log;
  private lastTurn = Promise.resolve();
  private isClosed = false;

  constructor(port: QuestionServer['port'], log: Log) {
    this.port = port;
    this.log = log;
  }

  /**
   * A question may come from another release, so one that is unknown or fails is logged and gets no answer, instead of
   * ending the thread. Only a violated invariant rejects.
   */
  async answer(responder: Partial<Responder<Kind>>, { id, question }: QuestionControl): Promise<void> {
    await (this.lastTurn = this.lastTurn.then(() => nextTurn()));
    if (this.isClosed) return;
    let answer: unknown;
    try {
      answer = await responder[question.kind]!(question.request as never);
    } catch (error) {
      if (error instanceof AssertionError) throw error;
      this.log.error(
        { question: question.kind, err: String(error) },
        "an operator's question could not be answered",
      );
    }
    this.port.postMessage({ kind: 'answer', id, answer });
  }

  close(): void {
    this.isClosed = true;
  }
}
