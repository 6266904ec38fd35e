// The parts of CodeMirror that web/parts/code.js uses.
export { history, historyKeymap, indentWithTab, standardKeymap, toggleComment } from "@codemirror/commands";
export { StreamLanguage, syntaxHighlighting } from "@codemirror/language";
export { properties } from "@codemirror/legacy-modes/mode/properties";
export { yaml } from "@codemirror/legacy-modes/mode/yaml";
export { EditorState, StateEffect, StateField } from "@codemirror/state";
export {
  Decoration,
  EditorView,
  highlightActiveLineGutter,
  keymap,
  lineNumbers,
  placeholder,
  WidgetType,
} from "@codemirror/view";
export { classHighlighter } from "@lezer/highlight";
