import { Backend, Frontend, lengthAt } from '../../wire/codes.ts';
import { FrontendWriter } from '../../wire/frontend.ts';
import { UntranslatableCharacter, type Codec } from './codec.ts';
import { MessageEditor } from './message-editor.ts';

const COPY_BOTH_RESPONSE = 0x57; // W
const NOTHING: Buffer = Buffer.alloc(0);

/**
 * Converts the text in one connection's messages between the server encoding and UTF-8. It converts the same fields
 * that PostgreSQL would convert for client_encoding UTF8. The server itself converts nothing on such a connection.
 */
export class Transcoder {
  readonly #toUtf8: (text: Buffer) => Buffer;
  readonly #fromUtf8: (text: Buffer) => Buffer;
  /**
   * On a walsender connection, CopyData is not plain text: it carries a base backup, a status update or a pgoutput
   * message.
   */
  readonly #isWalsender: boolean;
  /** A publisher's walsender also sends the text of COPY, and no base backup. */
  readonly #isPublisher: boolean;
  #isDecoding = false;
  /** True between pgoutput's STREAM START and STREAM STOP, where each change begins with a transaction ID. */
  #isStreaming = false;
  /** The incomplete last line of the COPY data for the server. It is buffered because it can end within a character. */
  #unsent = NOTHING;
  /** Accepts any chunk of the outgoing stream, and returns the converted messages that the chunk completes. */
  readonly toServer = byMessage((message) => this.#toServer(message));

  constructor(codec: Codec, isWalsender: boolean, isPublisher = false) {
    this.#toUtf8 = (text) => codec.toUtf8(text);
    this.#fromUtf8 = (text) => codec.fromUtf8(text);
    this.#isWalsender = isWalsender;
    this.#isPublisher = isPublisher;
  }

  /** Converts one complete message from the server. Rows must be in text format. */
  fromServer(message: Buffer): Buffer {
    const editor = new MessageEditor(message, this.#toUtf8);
    switch (message[0]) {
      case Backend.dataRow:
        for (let left = editor.integer(2); left > 0; left--) editor.value();
        break;
      case Backend.rowDescription:
        for (let left = editor.integer(2); left > 0; left--) {
          editor.string();
          editor.skip(18);
        }
        break;
      case Backend.error:
      case Backend.notice:
        editor.rest();
        break;
      case COPY_BOTH_RESPONSE:
        this.#isDecoding = true;
        break;
      case Backend.ready:
        this.#isDecoding = false;
        break;
      case Backend.copyData:
        if (!this.#isWalsender || (this.#isPublisher && !this.#isDecoding)) editor.rest();
        else if (this.#isDecoding && editor.letter() === 'w') this.#convertChange(editor);
        break;
      default:
    }
    return editor.finish();
  }

  /**
   * Converts a pgoutput message; see "Logical Replication Message Formats" in PostgreSQL's manual. In a logical
   * decoding message only the prefix is converted, because the content is binary.
   */
  #convertChange(editor: MessageEditor): void {
    editor.skip(24);
    const type = editor.letter();
    if (type === 'S' || type === 'E') this.#isStreaming = type === 'S';
    if (!'RIUDM'.includes(type)) return;
    editor.skip((this.#isStreaming ? 4 : 0) + (type === 'M' ? 9 : 4));
    if (type === 'M') editor.string();
    else if (type === 'R') convertRelation(editor);
    else while (editor.remaining > 0) convertTuple(editor);
  }

  #toServer(message: Buffer): Buffer {
    const [type] = message;
    try {
      if (!this.#isWalsender && (type === Frontend.copyData || type === Frontend.copyDone)) return this.#copy(message);
      this.#unsent = NOTHING;
      const editor = new MessageEditor(message, this.#fromUtf8);
      if (type === Frontend.query) editor.string();
      if (type === Frontend.parse || type === Frontend.bind) {
        editor.string();
        editor.string();
      }
      if (type === Frontend.bind) convertParameters(editor);
      return editor.finish();
    } catch (error) {
      if (error instanceof UntranslatableCharacter) return failingMessage(type, error);
      throw error;
    }
  }

  #copy(message: Buffer): Buffer {
    const isLast = message[0] === Frontend.copyDone;
    const data = Buffer.concat([this.#unsent, message.subarray(5)]);
    const end = isLast ? data.length : data.lastIndexOf('\n') + 1;
    this.#unsent = data.subarray(end);
    const writer = new FrontendWriter(16).copyData(this.#fromUtf8(data.subarray(0, end)));
    return (isLast ? writer.copyDone() : writer).take();
  }
}

function convertRelation(editor: MessageEditor): void {
  editor.string();
  editor.string();
  editor.skip(1);
  for (let left = editor.integer(2); left > 0; left--) {
    editor.skip(1);
    editor.string();
    editor.skip(8);
  }
}

function convertTuple(editor: MessageEditor): void {
  editor.skip(1);
  for (let left = editor.integer(2); left > 0; left--) if (editor.letter() === 't') editor.value();
}

function convertParameters(editor: MessageEditor): void {
  const formats = Array.from({ length: editor.integer(2) }, () => editor.integer(2));
  const count = editor.integer(2);
  for (let i = 0; i < count; i++) editor.value(formats.at(formats.length === 1 ? 0 : i) !== 1);
}

/**
 * Returns a message that fails on the server, to be sent in place of a message that cannot be converted. The server
 * then aborts the transaction as usual.
 *
 * During COPY, the result is CopyFail. Otherwise it is a query that consists of a string literal with the offending
 * character, so that the server's error names that character. Such a query is never valid SQL.
 */
function failingMessage(type: number, { codePoint, message }: UntranslatableCharacter): Buffer {
  const writer = new FrontendWriter();
  const sql = `E'\\U${codePoint.toString(16).padStart(8, '0')}'`;
  if (type === Frontend.copyData || type === Frontend.copyDone) return writer.copyFail(message).take();
  return (type === Frontend.query ? writer.query(sql) : writer.parse('', sql)).take();
}

/** Adapts a function that converts whole messages, so that it accepts arbitrary chunks of a stream. */
export function byMessage(convert: (message: Buffer) => Buffer): (piece: Buffer) => Buffer {
  let buffered: Buffer[] = [];
  let missing = 0;
  return (piece) => {
    buffered.push(piece);
    missing -= piece.length;
    if (missing > 0) return NOTHING;
    const bytes = buffered.length === 1 ? piece : Buffer.concat(buffered);
    const converted: Buffer[] = [];
    let at = 0;
    for (;;) {
      const end = at + (bytes.length - at < 5 ? 5 : 1 + lengthAt(bytes, at + 1));
      missing = end - bytes.length;
      if (missing > 0) break;
      converted.push(convert(bytes.subarray(at, end)));
      at = end;
    }
    buffered = at < bytes.length ? [bytes.subarray(at)] : [];
    return converted.length === 1 ? converted[0] : Buffer.concat(converted);
  };
}
