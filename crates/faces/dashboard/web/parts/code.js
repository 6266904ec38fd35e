// The text editor: CodeMirror with colours, line numbers, and the daemon's remarks below their lines.
import { useLayoutEffect, useRef } from "preact/hooks";
import { html } from "../lib/html.js";
import { useLoad } from "../lib/load.js";
import { loading } from "./basics.js";

/**
 * @typedef {typeof import("codemirror")} Library
 * @typedef {import("@codemirror/state").Text} Text
 * @typedef {{ Line: number, Column: number, Message: string, tone: Tone }} Mark lines and columns count from 1
 * @typedef {object} Props
 * @property {string} name of the file; it decides the colours
 * @property {string} text the first text; a new `key` starts with another
 * @property {(text: string) => void} [onChange] without it, the text is read-only
 * @property {Mark[]} [marks]
 * @property {Mark} [goal] the cursor moves there whenever this changes
 * @property {string} [hint] shown while the text is empty
 */

/** @type {(text: Text, mark: Mark) => number} */
function offset(text, { Line, Column }) {
  const line = text.line(Math.max(1, Math.min(Line, text.lines)));
  return Math.min(line.from + Math.max(0, Column - 1), line.to);
}

/**
 * Returns the extension that shows marks, and the effect that replaces them. Marks move with the text until then.
 * @param {Library} library
 */
function marking({ Decoration, EditorView, StateEffect, StateField, WidgetType }) {
  class Message extends WidgetType {
    /** @param {Mark} mark */
    constructor(mark) {
      super();
      this.mark = mark;
    }
    toDOM() {
      const { tone, Message } = this.mark;
      return Object.assign(document.createElement("div"), { className: `remark ${tone}`, textContent: Message });
    }
  }
  /** @type {(text: Text, mark: Mark) => import("@codemirror/state").Range<import("@codemirror/view").Decoration>[]} */
  function decorate(text, mark) {
    const from = offset(text, mark);
    const line = text.lineAt(from);
    const word = text.sliceString(from, line.to).match(/^\S+/)?.[0] ?? "";
    const message = Decoration.widget({ widget: new Message(mark), block: true, side: 1 }).range(line.to);
    const underline = Decoration.mark({ class: `culprit ${mark.tone}` });
    return word ? [message, underline.range(from, from + word.length)] : [message];
  }
  /** @type {import("@codemirror/state").StateEffectType<Mark[]>} */
  const replace = StateEffect.define();
  const extension = StateField.define({
    create: () => Decoration.none,
    update(shown, { changes, effects, newDoc }) {
      const marks = effects.find((effect) => effect.is(replace))?.value;
      const ranges = marks?.flatMap((/** @type {Mark} */ mark) => decorate(newDoc, mark));
      return ranges ? Decoration.set(ranges, true) : shown.map(changes);
    },
    provide: (field) => EditorView.decorations.from(field),
  });
  return { extension, replace };
}

/** @type {(library: Library, name: string) => import("@codemirror/state").Extension} */
function colours({ StreamLanguage, classHighlighter, properties, syntaxHighlighting, yaml }, name) {
  const isVariables = /(^|[./])env(\.\w+)?$/.test(name);
  if (!isVariables && !/\.(ya?ml|json)$/.test(name)) return [];
  return [StreamLanguage.define(isVariables ? properties : yaml), syntaxHighlighting(classHighlighter)];
}

/** @param {Props & { library: Library }} props */
function View({ library, name, text, onChange, marks = [], goal, hint = "" }) {
  const { EditorState, EditorView } = library;
  const box = useRef(document.body);
  const editor = useRef(/** @type {import("@codemirror/view").EditorView | null} */ (null));
  const marker = useRef(marking(library)).current;
  const listener = useRef(onChange);
  listener.current = onChange;

  useLayoutEffect(() => {
    const comment = { key: "Mod-/", run: library.toggleComment };
    const extensions = [
      library.lineNumbers(),
      library.highlightActiveLineGutter(),
      library.history(),
      library.placeholder(hint),
      library.keymap.of([...library.standardKeymap, ...library.historyKeymap, library.indentWithTab, comment]),
      colours(library, name),
      marker.extension,
      EditorView.lineWrapping,
      EditorState.readOnly.of(!onChange),
      EditorView.contentAttributes.of({ "aria-label": `Text of ${name}`, tabindex: "0" }),
      EditorView.updateListener.of((update) => update.docChanged && listener.current?.(update.state.doc.toString())),
    ];
    const view = new EditorView({ doc: text, extensions, parent: box.current });
    editor.current = view;
    return () => view.destroy();
  }, []);
  useLayoutEffect(() => editor.current?.dispatch({ effects: marker.replace.of(marks) }), [JSON.stringify(marks)]);
  useLayoutEffect(() => {
    const view = editor.current;
    if (!view || !goal) return;
    view.dispatch({ selection: { anchor: offset(view.state.doc, goal) }, scrollIntoView: true });
    view.focus();
  }, [goal]);
  return html`<div ref=${box} class="code" />`;
}

/** @param {Props} props */
export function Code(props) {
  const { data, error } = useLoad(() => import("codemirror"));
  return data ? html`<${View} library=${data} ...${props} />` : html`<div class="code">${loading(error)}</div>`;
}
