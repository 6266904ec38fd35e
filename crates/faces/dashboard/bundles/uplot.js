// uPlot publishes no minified module.
export { default } from "uplot";
