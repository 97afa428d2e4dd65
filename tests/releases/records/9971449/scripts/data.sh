set -e

mkdir flowers project && cd project
printf 'length,kind\n5.1,setosa\n6.4,virginica\n' > ../flowers/iris.csv
tidegate submit --input data=../flowers --stream -- head -1 '${{inputs.data}}/iris.csv'

tidegate data register flowers ../flowers
tidegate submit --name count --input data=azureml:flowers@latest --stream -- 'wc -l < ${{inputs.data}}/iris.csv'
tidegate data show flowers

cat > clean.yml <<'END_OF_FILE'
# clean.yml
command: grep -v virginica ${{inputs.raw}}/iris.csv > ${{outputs.clean}}/iris.csv
inputs:
  raw: {type: uri_folder, path: "azureml:flowers:1"}
outputs:
  clean: {name: setosa}
END_OF_FILE

tidegate submit clean.yml --wait
tidegate data cp azureml:setosa:1 setosa
cat setosa/iris.csv
