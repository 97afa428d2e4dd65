type: spark
code: .
entry: {file: count.py}
args: ${{inputs.text}} ${{outputs.counts}} ${{outputs.table}}
py_files: [zipped.zip]
files: [the.txt]
archives: ["of.tar.gz#unpacked"]
inputs:
  text: {type: uri_file, path: /usr/share/common-licenses/GPL-3, mode: direct}
outputs:
  counts: {type: uri_folder, mode: direct}
  table: {type: uri_folder}
conf:
  spark.executor.instances: 2
  spark.executor.cores: 2
  spark.own.key: ${{secrets.own}}
